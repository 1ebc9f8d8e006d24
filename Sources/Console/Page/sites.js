// Sites page: the members of the mesh.

import { h } from "./dom.js";
import { DASH, count, span, when } from "./format.js";
import { known } from "./known.js";
import { sentLately } from "./map.js";
import { state } from "./marks.js";
import { isOwn, linkTo, load, siteState } from "./mesh.js";
import { busy, field, filter, link, section, table } from "./parts.js";
import { siteLink, worstLook } from "./troubles.js";
import { LOOKS } from "./words.js";

/** Sorts sites with problems first, then this node's own site, then the busiest. */
export function byImportance(mesh) {
    const rank = site => {
        const look = worstLook("site", site.site) ?? LOOKS[siteState(site)];
        return look === "bad" ? 0 : look === "doubt" ? 1 : isOwn(mesh, site) ? 2 : 3;
    };
    return mesh.sites
        .map(site => ({ site, rank: rank(site), running: load(site.models).running }))
        .sort((a, b) => a.rank - b.rank || b.running - a.running || a.site.site.localeCompare(b.site.site))
        .map(({ site }) => site);
}

const firstEnd = site => site.nodes.map(node => node.certificateExpires).filter(Boolean).sort()[0];
const versions = site => [...new Set(site.nodes.map(node => node.version).filter(Boolean))].join(", ") || DASH;

function way(mesh, site) {
    if (isOwn(mesh, site)) return "here";
    const { state: word, milliseconds, isOutbound } = linkTo(mesh, site);
    if (word === "down") return state("down", "no link");
    return `${milliseconds === null ? DASH : span(milliseconds / 1000)}${isOutbound ? ", outbound only" : ""}`;
}

function condition(site) {
    const [word, look] = [siteState(site), worstLook("site", site.site)];
    return word === "alive" && look ? state(look === "bad" ? "failed" : "suspect", "alive, with problems") : state(word);
}

export function siteTable(mesh, sites) {
    const sent = sentLately();
    return table("Sites", [
        { title: "Site", cell: site => link(siteLink(site.site), site.site) },
        { title: "State", cell: condition },
        { title: "Slots busy", cell: site => busy(load(site.models)) },
        { title: "Nodes", isNumber: true, cell: site => count(site.nodes.length) },
        { title: "Round trip", isNumber: true, cell: site => way(mesh, site) },
        { title: "Models", isNumber: true, cell: site => count(site.models.length) },
        { title: "Requests sent, last minute", isNumber: true, cell: site => count(sent.get(site.site) ?? 0) },
        { title: "Version", cell: versions },
        { title: "Certificate expires", cell: site => when(firstEnd(site)) },
    ], sites, { key: site => site.site, empty: "No matching sites." });
}

const linkedTable = nodes => table("Nodes of linked federations that serve models here", [
    { title: "Node", cell: node => `${node.federation}:${node.site}/${node.node}` },
    { title: "Models", isWide: true, cell: node => node.models.join(", ") },
    { title: "Last seen", cell: node => `${span(node.heardSecondsAgo)} ago` },
], nodes, { key: node => `${node.federation}:${node.site}/${node.node}` });

export const sites = {
    title: "Sites",
    view(_, { query }) {
        const wanted = (query.get("find") ?? "").toLowerCase();
        const fits = site => site.site.includes(wanted) || siteState(site).includes(wanted)
            || site.models.some(model => model.id.toLowerCase().includes(wanted));
        return [
            h("h1", { tabindex: -1 }, "Sites"),
            filter("#/sites", field("Find a site, a model or a state", "find", { type: "search", value: wanted })),
            siteTable(known.mesh, byImportance(known.mesh).filter(fits)),
            known.mesh.linked.length > 0 && section("Linked federations", linkedTable(known.mesh.linked)),
        ];
    },
};
