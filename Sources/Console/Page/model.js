// Model page: where the model is offered and how a request would be routed now.

import { h } from "./dom.js";
import { actionButton, post } from "./dialog.js";
import { blockQuestion } from "./blocks.js";
import { DASH, count, span } from "./format.js";
import { known } from "./known.js";
import { mark, state } from "./marks.js";
import { bestState, models } from "./mesh.js";
import { retirement } from "./models.js";
import { read } from "./node.js";
import { bar, link, section, table } from "./parts.js";
import { requestTable } from "./requests.js";
import { findingsAbout, siteLink, troubles } from "./troubles.js";
import { REASONS } from "./words.js";

/** Routing candidates: the selected one first, then by score, then the excluded ones with the reason. */
export function candidates(seen, chosen, goes = "goes here") {
    const isChosen = one => one.site === chosen?.site && (!chosen.node || one.node === chosen.node);
    const order = [...seen].sort((a, b) => isChosen(b) - isChosen(a) || (b.score ?? -1) - (a.score ?? -1));
    return h("ol", { class: "candidates" }, order.map(one => h("li", {
        class: isChosen(one) ? "chosen" : one.excluded ? "out" : "", "data-key": `${one.site}/${one.node}`,
    },
    h("div", { class: "who" }, mark(isChosen(one) ? "good" : one.excluded ? "bad" : "idle"),
        link(siteLink(one.site), `${one.site}/${one.node}`), isChosen(one) && h("strong", {}, goes)),
    one.excluded
        ? h("p", {}, `Excluded: ${one.excluded}`)
        : h("p", {}, bar(one.score), `${Math.round((one.score ?? 0) * 100)} % chance of a free slot; `
            + (one.free >= 0 ? `${count(one.free)} of ${count(one.slots)} free`
                : `${count(-one.free)} queued for ${count(one.slots)} slots`)
            + (one.local ? ", local" : one.roundTripSeconds == null ? "" : `, ${span(one.roundTripSeconds)} away`)
            + (one.ageSeconds > 0 ? `, reported ${span(one.ageSeconds)} ago` : "")))));
}

function verdict(route) {
    if (!route.chosen && route.start) {
        const expected = route.start.etaSeconds > 0 ? `, expected in ${span(route.start.etaSeconds)}` : "";
        return route.start.underWay
            ? `The model is starting at ${route.start.site}${expected}: a request would wait for it.`
            : `The model is not running: a request would start it at ${route.start.site}${expected}.`;
    }
    if (!route.chosen) return "No site can serve a request for this model now.";
    return `A request would go to ${route.chosen}, because ${REASONS[route.reason] ?? route.reason}.`
        + (route.queues ? " It would be queued there for a slot." : "");
}

/** This node's catalog entry for the model. */
const ownPlace = (data, name) => data?.catalog.models.find(one => one.id === name)?.sites
    .find(place => place.site === known.mesh.self.site && place.node === known.mesh.self.node);

const pinButton = (name, isPinned) => isPinned
    ? actionButton("Unpin", {
        title: `Unpin ${name}?`, text: "The model may be released when idle, according to its site's settings.", action: "Unpin",
        perform: async () => void await post("/mesh/pin", { model: name, pinned: false }),
    })
    : actionButton("Pin", {
        title: `Keep ${name} running at this node?`, action: "Pin",
        text: "The model is started if it is not running, and is not released until it is unpinned.",
        perform: async () => void await post("/mesh/pin", { model: name, pinned: true }),
    });

const fact = one => one?.value ?? DASH;

const variants = places => table("Sites that offer the model", [
    { title: "Site", cell: place => link(siteLink(place.site), `${place.site}/${place.node}`) },
    { title: "State", cell: place => [state(place.state), h("span", { class: "muted" },
        place.stateReason ?? (place.etaSeconds ? `for ${span(place.etaSeconds)} more` : ""), retirement([place]))] },
    { title: "Context", isNumber: true, cell: place => count(place.contextTokens) },
    { title: "Capabilities", isWide: true, cell: place => place.capabilities.join(", ") || DASH },
    { title: "Revision", cell: place => fact(place.revision) },
    { title: "Data type", cell: place => fact(place.dtype) },
    { title: "Engine", cell: place => `${fact(place.engine)} ${place.engineVersion?.value ?? ""}` },
    { title: "Access", cell: place => place.highAssurance ? "users logged in at that site" : place.policy },
], places, { key: place => `${place.site}/${place.node}` });

export const model = {
    title: "Model",
    every: 5,
    async load({ name }) {
        const of = encodeURIComponent(name);
        const [route, catalog, { receipts }] = await Promise.all([
            read(`/mesh/route?model=${of}`), read("/mesh/catalog"), read(`/mesh/receipts?limit=15&model=${of}`),
        ]);
        return { route, catalog, receipts };
    },
    view(data, { name }) {
        const places = models(known.mesh).get(name) ?? [];
        return [
            h("h1", { tabindex: -1 }, name, " ", places.length > 0 && state(bestState(places))),
            troubles(findingsAbout("model", name)),
            h("p", { class: "buttons" }, link(`#/try?model=${encodeURIComponent(name)}`, "Try it", { class: "button" }),
                ownPlace(data, name) && pinButton(name, ownPlace(data, name).kept),
                actionButton("Block at this node", blockQuestion({ kind: "model", subject: name }))),
            data && section("Current routing", h("p", { class: "verdict" }, verdict(data.route)),
                candidates(data.route.candidates, data.route.chosen && { site: data.route.chosen, node: data.route.node })),
            data && section("Sites", variants(data.catalog.models.find(one => one.id === name)?.sites ?? [])),
            data && section("Recent requests", requestTable(data.receipts)),
        ];
    },
};
