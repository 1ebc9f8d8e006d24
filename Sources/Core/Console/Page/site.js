// One site: its nodes, its models, its load, and what depends on it.

import { h } from "./dom.js";
import { lineChart } from "./chart.js";
import { actionButton, drainButton } from "./dialog.js";
import { blockDialog } from "./blocks.js";
import { DASH, count, duration, period, relativeTime } from "./format.js";
import { store } from "./known.js";
import { state } from "./marks.js";
import { isLocalSite, linkTo, models, nameOf, siteState } from "./mesh.js";
import { read } from "./node.js";
import { definitionList, link, section, slotUsage, table } from "./parts.js";
import { requestTable } from "./requests.js";
import { findingList, findingsAbout, modelLink } from "./troubles.js";

const nodeTable = (mesh, site) => table("Nodes of the site", [
    { title: "Node", cell: node => node.node },
    { title: "State", cell: node => node.draining ? state("draining", `${node.state}, draining`) : state(node.state) },
    ...site.nodes.some(node => node.maintenance) ? [{ title: "Maintenance", cell: node =>
        node.maintenance ? period(node.maintenance) : DASH }] : [],
    { title: "Version", cell: node => node.version ?? DASH },
    { title: "Last seen", cell: node => node.heardSecondsAgo ? `${duration(node.heardSecondsAgo)} ago` : "now" },
    { title: "Certificate expires", cell: node => relativeTime(node.certificateExpires) },
    { title: "Connection", cell: node => node.via ? `via ${node.via.join(", ") || "no node at present"}` : node.mesh ?? DASH },
    { title: "API", cell: node => node.api ?? DASH },
], site.nodes, { key: node => node.node, isStacked: true });

const rounded = number => number && Math.round(number);

function modelTable(site, loads, catalog) {
    // Nodes of a site have the same models: the first that reports one is enough.
    const reportedLoad = id => loads?.sites.filter(entry => entry.site === site.site)
        .flatMap(entry => entry.models).find(entry => entry.id === id) ?? {};
    const catalogEntry = id => catalog?.models.find(model => model.id === id)?.sites.find(entry => entry.site === site.site) ?? {};
    return table("Models of the site", [
        { title: "Model", cell: model => link(modelLink(model.id), model.id) },
        { title: "State", cell: model => [state(model.state), h("span", { class: "muted" }, catalogEntry(model.id).stateReason ?? "")] },
        { title: "Slots busy", cell: slotUsage },
        { title: "Tokens per second", isNumber: true, cell: model => count(rounded(reportedLoad(model.id).tokensPerSecond)) },
        { title: "Time to first token", isNumber: true, cell: model => duration(reportedLoad(model.id).timeToFirstTokenSeconds) },
        { title: "Allocation left", isNumber: true, cell: model => duration(model.walltimeRemainingSeconds) },
        { title: "Access",
            cell: model => catalogEntry(model.id).highAssurance ? "users logged in at that site" : catalogEntry(model.id).policy ?? DASH },
        { title: "Backend", cell: model => model.backend },
    ], site.models, { key: model => model.id, isStacked: true, empty: "This site offers no models." });
}

/** Models that run only at this site and would be lost with it. */
function onlyHere(mesh, site) {
    const here = site.models.filter(model => model.state === "running").map(model => model.id);
    return here.filter(id => !models(mesh).get(id).some(place => place.site !== site.site && place.state === "running"));
}

const outageImpact = (mesh, site) => {
    const exclusive = onlyHere(mesh, site);
    return exclusive.length
        ? h("p", {}, "These would run nowhere: ", exclusive.map((id, index) => [index ? ", " : "", link(modelLink(id), id)]), ".")
        : h("p", {}, "Every model that runs here runs elsewhere, too.");
};

const actions = (mesh, site) => h("p", { class: "buttons" }, isLocalSite(mesh, site)
    ? drainButton(nameOf(site, mesh.self),
        site.nodes.find(node => node.node === mesh.self.node)?.draining ?? false)
    : actionButton("Block at this node", blockDialog({ kind: "peer", subject: site.site })));

export const site = {
    title: "Site",
    every: 5,
    async load({ name }) {
        const encoded = encodeURIComponent(name);
        const [loads, catalog, { receipts }] = await Promise.all([
            read("/mesh/load"), read("/mesh/catalog"), read(`/mesh/receipts?limit=15&site=${encoded}`),
        ]);
        return { loads, catalog, receipts };
    },
    view(data, { name }) {
        const { mesh } = store;
        const current = mesh.sites.find(entry => entry.site === name);
        if (!current) return [
            h("h1", { tabindex: -1 }, name), h("p", {}, "This site is not currently in the mesh. ", link("#/sites", "All sites")),
        ];
        const isLocal = isLocalSite(mesh, current);
        const connection = linkTo(mesh, current);
        return [
            h("h1", { tabindex: -1 }, name, " ", state(siteState(current))),
            findingList(findingsAbout("site", name)),
            definitionList([
                ["Round trip", isLocal ? "this node's own site" : connection.state === "down"
                    ? "no link" : duration(connection.milliseconds && connection.milliseconds / 1000)],
                ["Connections", !isLocal && connection.isOutbound && `outbound only, via ${connection.via.join(", ") || "no node at present"}`],
            ]),
            actions(mesh, current),
            section("Nodes", nodeTable(mesh, current)),
            section("Models", modelTable(current, data?.loads, data?.catalog)),
            section("Load since this page was opened", lineChart(store.loads.get(name) ?? [])),
            section("If this site goes down", outageImpact(mesh, current)),
            section("Recent requests attempted at this site", requestTable(data?.receipts ?? [])),
        ];
    },
};
