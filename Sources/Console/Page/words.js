// What the mesh's own words mean.

/** Why a site was chosen, as a part of a sentence. */
export const REASONS = {
    home: "this node's own site had a slot free",
    affinity: "it has read the beginning of this prompt before",
    spill: "it was expected to begin the soonest",
    only: "no other could take it",
    failover: "the site tried before had failed",
    bounce: "the site asked before was full",
    direct: "its node is away, but its endpoint takes requests from here",
    continued: "it went on with a stream that had broken",
    pinned: "the request, or the model's policy, names it",
    hedged: "it was asked as well, since the first was late",
};

/** The same in a few words, for lists. */
export const BRIEFLY = {
    home: "free slot at home", affinity: "prompt in its cache", spill: "soonest to begin", only: "only one able",
    failover: "another had failed", bounce: "another was full", direct: "its node is away", continued: "took over a stream",
    pinned: "named by request or policy", hedged: "beside one that was late",
};

export const OUTCOMES = {
    answered: "answered", failed: "failed", interrupted: "broke off", clientGone: "client left", retried: "sent again",
};

/** The first word of an outcome. */
export const outcomeKind = outcome => outcome.split(":", 1)[0];

/** What a state looks like: the shape says what the colour says. */
export const LOOKS = {
    alive: "good", running: "good", up: "good", answered: "good", refused: "idle", outrun: "idle", retried: "idle",
    suspect: "doubt", starting: "begins", queued: "begins", draining: "doubt", maintenance: "idle", stopped: "idle",
    left: "idle", unknown: "idle", clientGone: "idle", interrupted: "bad",
    unreachable: "bad", dead: "bad", failed: "bad", offline: "bad", disconnected: "bad", down: "bad",
};
