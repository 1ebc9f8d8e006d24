// Events page, newest first: the events this node has retained, then live ones.

import { h } from "./dom.js";
import { clock, utc } from "./format.js";
import { store } from "./known.js";
import { state } from "./marks.js";
import { read } from "./node.js";
import { filterForm, link, selectField, table } from "./parts.js";
import { modelLink, siteLink } from "./troubles.js";

const KINDS = [
    ["", "all"], ["node", "nodes"], ["model", "models"], ["certificate", "certificates"], ["batch", "batches"], ["operator", "operators"],
];
const MAX_ROWS = 300;
const OPERATOR_ACTIONS = {
    operator: "An operator action ran on this node", block: "A block was set, lifted or triggered",
    policy: "The configuration's rules changed",
    invite: "A site was invited", join: "A node joined the federation", revocation: "A federation membership was revoked",
    rollover: "The federation's roots changed",
};

function change({ state: now, was, draining }) {
    if (!now) return "was removed";
    if (now === was) return draining ? state("draining", "is draining") : state(now, "accepts requests again");
    return [state(now), was && h("span", { class: "muted" }, ` was ${was}`)];
}

function describe(event) {
    const node = event.site && link(siteLink(event.site), `${event.site}/${event.node}`);
    switch (event.event) {
    case "node": return [node, " ", change(event)];
    case "model": return [link(modelLink(event.model), event.model), " at ", node, " ", change(event)];
    case "certificate": return [node, ` has a new certificate, valid until ${utc(event.expires)}`];
    case "batch": return `${event.batch} at ${event.site}/${event.node} is ${event.state}`
        + (event.lines ? `, ${event.done} of ${event.lines} lines` : "") + (event.waiting ? `, waiting: ${event.waiting}` : "");
    case "operator": return event.detail ? `This node: ${event.detail}` : OPERATOR_ACTIONS[event.kind] ?? event.kind;
    default: return event.event;
    }
}

const auditTable = ({ entries }) => table("The audit log, the latest first", [
    { title: "Time", cell: entry => utc(entry.at) }, { title: "Kind", cell: entry => entry.kind },
    { title: "Who", cell: entry => entry.actor }, { title: "What", cell: entry => entry.subject },
    { title: "", isWide: true, cell: entry => entry.detail + (entry.count > 1 ? ` (${entry.count} times)` : "") },
], entries.toReversed(), { key: entry => String(entry.sequence) });

/** The week's changes of state, or those within five minutes of a `moment`. */
function history(changes, moment) {
    const distance = entry => Math.abs(Date.parse(entry.at) - (moment || Date.parse(changes.at(-1).at)));
    const nearest = new Set(changes.filter(entry => !moment || distance(entry) <= 300_000)
        .sort((a, b) => distance(a) - distance(b)).slice(0, MAX_ROWS));
    return [
        h("h1", { tabindex: -1 }, "History"),
        h("p", { class: "lead" }, moment
            ? [`What changed within five minutes of ${utc(new Date(moment).toISOString())}. `, link("#/events?history", "The whole week")]
            : `The latest ${MAX_ROWS} changes of nodes and models; meshnode history prints the whole week.`),
        nearest.size
            ? h("ol", { class: "events" }, changes.filter(entry => nearest.has(entry)).reverse().map(entry => h("li", {}, clock(entry.at),
                h("div", {}, describe({ ...entry, event: entry.model ? "model" : "node" }), entry.reason && `: ${entry.reason}`))))
            : h("p", { class: "none" }, "No node or model changed its state."),
    ];
}

export const log = {
    title: "Events",
    load: ({ query }) => query.has("audit") ? read("/mesh/audit?limit=200") : query.has("history") ? read("/mesh/history") : null,
    view(data, { query }) {
        if (query.has("history")) return history(data?.changes ?? [], Date.parse(query.get("at")));
        const kind = query.get("kind") ?? "";
        if (query.has("audit")) return [
            h("h1", { tabindex: -1 }, "Audit log"),
            h("p", { class: "lead" }, "Who did what at this node, and who was refused. ", link("#/events", "Back to the events")),
            data?.entries && auditTable(data),
        ];
        const matching = store.events.filter(event => !kind || event.event === kind);
        return [
            h("h1", { tabindex: -1 }, "Events"),
            h("p", { class: "lead" }, "What changed in the mesh, as this node saw it. ",
                link("#/events?history", "The history"), " shows a week of state changes. ",
                link("#/events?audit", "The audit log"), " says who did what; it is for operators."),
            filterForm("#/events", selectField("Show", "kind", KINDS, kind)),
            matching.length
                ? h("ol", { class: "events" }, matching.slice(0, MAX_ROWS).map(event =>
                    h("li", { "data-key": event.id }, clock(event.at), h("div", {}, describe(event)))))
                : h("p", { class: "none" }, "Nothing yet."),
        ];
    },
};
