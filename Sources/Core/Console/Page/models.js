// Models page: which models run at which sites.

import { h } from "./dom.js";
import { store } from "./known.js";
import { state } from "./marks.js";
import { bestState, load, models as modelsOf } from "./mesh.js";
import { field, filterForm, link, slotUsage, table } from "./parts.js";
import { modelLink, siteLink, worstStyle } from "./troubles.js";

/** Above this number of sites, show a count per state. */
const MAX_SITES_LISTED = 8;

function siteList(places) {
    if (places.length > MAX_SITES_LISTED) {
        const states = Map.groupBy(places, place => place.state);
        return h("ul", { class: "where" }, [...states].sort(([, a], [, b]) => b.length - a.length).map(([name, group]) =>
            h("li", {}, state(name, `${name} at ${group.length}`))));
    }
    const sorted = [...places].sort((a, b) => (a.state === "running" ? 0 : 1) - (b.state === "running" ? 0 : 1));
    return h("ul", { class: "where" },
        sorted.map(place => h("li", {}, link(siteLink(place.site), state(place.state, place.site), {
            title: `${place.state} at ${place.site}`,
        }), place.state !== "running" && h("span", { class: "muted" }, ` ${place.state}`))));
}

/** The date by which all sites retire a model, and its successor. */
export function retirement(places) {
    if (places.length === 0 || !places.every(place => place.retires)) return "";
    const sorted = places.toSorted((a, b) => a.retires.localeCompare(b.retires));
    const successor = sorted.findLast(place => place.successor)?.successor;
    return ` retires on ${sorted.at(-1).retires}${successor ? `, then ${successor}` : ""}`;
}

export function bySeverity(mesh) {
    const rank = ([id]) => ["bad", "doubt", undefined].indexOf(worstStyle("model", id));
    return [...modelsOf(mesh)].sort((a, b) => rank(a) - rank(b));
}

export const modelTable = (mesh, entries) => table("Models and the sites that have them", [
    { title: "Model", cell: ([id, places]) => [link(modelLink(id), id), h("span", { class: "muted" }, retirement(places))] },
    { title: "State", cell: ([, places]) => state(bestState(places)) },
    { title: "Slots busy", cell: ([, places]) => slotUsage(load(places)) },
    { title: "Sites", isWide: true, cell: ([, places]) => siteList(places) },
], entries, { key: ([id]) => id, isStacked: true, empty: "No site offers a model." });

export const models = {
    title: "Models",
    view(_, { query }) {
        const search = (query.get("find") ?? "").toLowerCase();
        return [
            h("h1", { tabindex: -1 }, "Models"),
            filterForm("#/models", field("Find a model", "find", { type: "search", value: search })),
            modelTable(store.mesh, bySeverity(store.mesh).filter(([id]) => id.toLowerCase().includes(search))),
        ];
    },
};
