// Display text for the mesh's reason, outcome and state codes.

/** Why a site was chosen, as a part of a sentence. */
export const REASONS = {
    home: "this node's own site had a slot free, and no other was clearly sooner",
    affinity: "it has processed this prompt's prefix before",
    spill: "it was expected to start soonest",
    only: "no other site could serve it",
    failover: "the previous site had failed",
    bounce: "the previous site was full",
    direct: "its node is unavailable, but its Globus Compute endpoint accepts requests from this node",
    continued: "it continued an interrupted stream",
    pinned: "the request, or the model's policy, names it",
    hedged: "the first site was slow, so a hedged request was sent",
};

/** Short forms of the reasons, for lists. */
export const SHORT_REASONS = {
    home: "free local slot", affinity: "prompt in its cache", spill: "earliest start", only: "only candidate",
    failover: "failover", bounce: "previous site full", direct: "node unavailable", continued: "took over a stream",
    pinned: "named by request or policy", hedged: "hedged request",
};

export const OUTCOMES = {
    answered: "answered", failed: "failed", interrupted: "interrupted", clientGone: "client disconnected", retried: "retried",
};

/** The first word of an outcome. */
export const outcomeKind = outcome => outcome.split(":", 1)[0];

/** The style of each state. Shape and colour carry the same information. */
export const STATE_STYLES = {
    alive: "good", running: "good", up: "good", answered: "good", refused: "idle", outrun: "idle", retried: "idle",
    moved: "idle",
    suspect: "doubt", starting: "begins", queued: "begins", draining: "doubt", maintenance: "idle", stopped: "idle",
    left: "idle", unknown: "idle", clientGone: "idle", interrupted: "bad",
    unreachable: "bad", dead: "bad", failed: "bad", offline: "bad", disconnected: "bad", down: "bad",
};
