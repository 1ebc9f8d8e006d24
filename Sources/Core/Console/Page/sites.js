// Sites page: the members of the mesh.

import { h } from "./dom.js";
import { DASH, count, duration, period, relativeTime } from "./format.js";
import { store } from "./known.js";
import { recentRequestsBySite } from "./map.js";
import { state } from "./marks.js";
import { isLocalSite, linkTo, load, nameOf, siteState } from "./mesh.js";
import { field, filterForm, link, section, slotUsage, table } from "./parts.js";
import { siteLink, worstStyle } from "./troubles.js";
import { STATE_STYLES } from "./words.js";

/** Sorts sites with problems first, then this node's own site, then the busiest. */
export function byImportance(mesh) {
    const rank = site => {
        const style = worstStyle("site", site.site) ?? STATE_STYLES[siteState(site)];
        return style === "bad" ? 0 : style === "doubt" ? 1 : isLocalSite(mesh, site) ? 2 : 3;
    };
    return mesh.sites
        .map(site => ({ site, rank: rank(site), running: load(site.models).running }))
        .sort((a, b) => a.rank - b.rank || b.running - a.running || a.site.site.localeCompare(b.site.site))
        .map(({ site }) => site);
}

const earliestExpiry = site => site.nodes.map(node => node.certificateExpires).filter(Boolean).sort()[0];
const versions = site => [...new Set(site.nodes.map(node => node.version).filter(Boolean))].join(", ") || DASH;

function roundTrip(mesh, site) {
    if (isLocalSite(mesh, site)) return "here";
    const { state: name, milliseconds, isOutbound } = linkTo(mesh, site);
    if (name === "down") return state("down", "no link");
    return `${milliseconds === null ? DASH : duration(milliseconds / 1000)}${isOutbound ? ", outbound only" : ""}`;
}

function stateCell(site) {
    const [name, style] = [siteState(site), worstStyle("site", site.site)];
    return name === "alive" && style ? state(style === "bad" ? "failed" : "suspect", "alive, with problems") : state(name);
}

export const maintenanceNotices = mesh => h("div", {}, mesh.sites.flatMap(site => site.nodes.filter(node => node.maintenance).map(node =>
    h("p", { class: "notice" }, `Maintenance at ${nameOf(site, node)} ${period(node.maintenance)}.`))));

export function siteTable(mesh, sites) {
    const sent = recentRequestsBySite();
    return table("Sites", [
        { title: "Site", cell: site => link(siteLink(site.site), site.site) },
        { title: "State", cell: stateCell },
        { title: "Slots busy", cell: site => slotUsage(load(site.models)) },
        { title: "Nodes", isNumber: true, cell: site => count(site.nodes.length) },
        { title: "Round trip", isNumber: true, cell: site => roundTrip(mesh, site) },
        { title: "Models", isNumber: true, cell: site => count(site.models.length) },
        { title: "Requests sent, last minute", isNumber: true, cell: site => count(sent.get(site.site) ?? 0) },
        { title: "Version", cell: versions },
        { title: "Certificate expires", cell: site => relativeTime(earliestExpiry(site)) },
    ], sites, { key: site => site.site, isStacked: true, empty: "No matching sites." });
}

const linkedTable = nodes => table("Nodes of linked federations that serve models here", [
    { title: "Node", cell: node => `${node.federation}:${node.site}/${node.node}` },
    { title: "Models", isWide: true, cell: node => node.models.join(", ") },
    { title: "Last seen", cell: node => `${duration(node.heardSecondsAgo)} ago` },
], nodes, { key: node => `${node.federation}:${node.site}/${node.node}` });

export const sites = {
    title: "Sites",
    view(_, { query }) {
        const search = (query.get("find") ?? "").toLowerCase();
        const matches = site => site.site.includes(search) || siteState(site).includes(search)
            || site.models.some(model => model.id.toLowerCase().includes(search));
        return [
            h("h1", { tabindex: -1 }, "Sites"),
            maintenanceNotices(store.mesh),
            filterForm("#/sites", field("Find a site, a model or a state", "find", { type: "search", value: search })),
            siteTable(store.mesh, byImportance(store.mesh).filter(matches)),
            store.mesh.linked.length > 0 && section("Linked federations", linkedTable(store.mesh.linked)),
        ];
    },
};
