// Models page: which models run at which sites.

import { h } from "./dom.js";
import { known } from "./known.js";
import { state } from "./marks.js";
import { bestState, load, models as modelsOf } from "./mesh.js";
import { busy, field, filter, link, table } from "./parts.js";
import { modelLink, siteLink, worstLook } from "./troubles.js";

/** Above this number of sites, show a count per state. */
const SITES = 8;

function where(places) {
    if (places.length > SITES) {
        const states = Map.groupBy(places, place => place.state);
        return h("ul", { class: "where" }, [...states].sort(([, a], [, b]) => b.length - a.length).map(([word, ones]) =>
            h("li", {}, state(word, `${word} at ${ones.length}`))));
    }
    const order = [...places].sort((a, b) => (a.state === "running" ? 0 : 1) - (b.state === "running" ? 0 : 1));
    return h("ul", { class: "where" },
        order.map(place => h("li", {}, link(siteLink(place.site), state(place.state, place.site), {
            title: `${place.state} at ${place.site}`,
        }), place.state !== "running" && h("span", { class: "muted" }, ` ${place.state}`))));
}

/** The date by which all sites retire a model, and its successor. */
export function retirement(places) {
    if (places.length === 0 || !places.every(place => place.retires)) return "";
    const order = places.toSorted((a, b) => a.retires.localeCompare(b.retires));
    const successor = order.findLast(place => place.successor)?.successor;
    return ` retires on ${order.at(-1).retires}${successor ? `, then ${successor}` : ""}`;
}

export function byTrouble(mesh) {
    const rank = ([id]) => ["bad", "doubt", undefined].indexOf(worstLook("model", id));
    return [...modelsOf(mesh)].sort((a, b) => rank(a) - rank(b));
}

export const modelTable = (mesh, entries) => table("Models and the sites that have them", [
    { title: "Model", cell: ([id, places]) => [link(modelLink(id), id), h("span", { class: "muted" }, retirement(places))] },
    { title: "State", cell: ([, places]) => state(bestState(places)) },
    { title: "Slots busy", cell: ([, places]) => busy(load(places)) },
    { title: "Sites", isWide: true, cell: ([, places]) => where(places) },
], entries, { key: ([id]) => id, empty: "No site offers a model." });

export const models = {
    title: "Models",
    view(_, { query }) {
        const wanted = (query.get("find") ?? "").toLowerCase();
        return [
            h("h1", { tabindex: -1 }, "Models"),
            filter("#/models", field("Find a model", "find", { type: "search", value: wanted })),
            modelTable(known.mesh, byTrouble(known.mesh).filter(([id]) => id.toLowerCase().includes(wanted))),
        ];
    },
};
