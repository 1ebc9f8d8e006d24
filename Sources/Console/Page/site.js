// One site: its nodes, its models, its load, and what depends on it.

import { h } from "./dom.js";
import { lines } from "./chart.js";
import { actionButton, drainButton } from "./dialog.js";
import { blockQuestion } from "./blocks.js";
import { DASH, count, span, when } from "./format.js";
import { known } from "./known.js";
import { state } from "./marks.js";
import { isOwn, linkTo, models, nameOf, siteState } from "./mesh.js";
import { read } from "./node.js";
import { busy, facts, link, section, table } from "./parts.js";
import { requestTable } from "./requests.js";
import { findingsAbout, modelLink, troubles } from "./troubles.js";

const nodeTable = (mesh, site) => table("Nodes of the site", [
    { title: "Node", cell: node => node.node },
    { title: "State", cell: node => node.draining ? state("draining", `${node.state}, draining`) : state(node.state) },
    { title: "Version", cell: node => node.version ?? DASH },
    { title: "Last seen", cell: node => node.heardSecondsAgo ? `${span(node.heardSecondsAgo)} ago` : "now" },
    { title: "Certificate expires", cell: node => when(node.certificateExpires) },
    { title: "Connection", cell: node => node.via ? `via ${node.via.join(", ") || "no node at present"}` : node.mesh ?? DASH },
    { title: "API", cell: node => node.api ?? DASH },
], site.nodes, { key: node => node.node });

const rounded = number => number && Math.round(number);

function modelTable(site, loads, catalog) {
    // Nodes of a site have the same models: the first that reports one is enough.
    const told = id => loads?.sites.filter(one => one.site === site.site).flatMap(one => one.models).find(one => one.id === id) ?? {};
    const offered = id => catalog?.models.find(model => model.id === id)?.sites.find(one => one.site === site.site) ?? {};
    return table("Models of the site", [
        { title: "Model", cell: model => link(modelLink(model.id), model.id) },
        { title: "State", cell: model => [state(model.state), h("span", { class: "muted" }, offered(model.id).stateReason ?? "")] },
        { title: "Slots busy", cell: busy },
        { title: "Tokens per second", isNumber: true, cell: model => count(rounded(told(model.id).tokensPerSecond)) },
        { title: "Time to first token", isNumber: true, cell: model => span(told(model.id).timeToFirstTokenSeconds) },
        { title: "Allocation left", isNumber: true, cell: model => span(model.walltimeRemainingSeconds) },
        { title: "Access",
            cell: model => offered(model.id).highAssurance ? "users logged in at that site" : offered(model.id).policy ?? DASH },
        { title: "Backend", cell: model => model.backend },
    ], site.models, { key: model => model.id, empty: "This site offers no models." });
}

/** Models that run only at this site and would be lost with it. */
function onlyHere(mesh, site) {
    const here = site.models.filter(model => model.state === "running").map(model => model.id);
    return here.filter(id => !models(mesh).get(id).some(place => place.site !== site.site && place.state === "running"));
}

const dependence = (mesh, site) => {
    const alone = onlyHere(mesh, site);
    return alone.length
        ? h("p", {}, "These would run nowhere: ", alone.map((id, index) => [index ? ", " : "", link(modelLink(id), id)]), ".")
        : h("p", {}, "Every model that runs here runs elsewhere, too.");
};

const actions = (mesh, site) => h("p", { class: "buttons" }, isOwn(mesh, site)
    ? drainButton(nameOf(mesh.self, mesh.self.node),
        site.nodes.find(node => node.node === mesh.self.node)?.draining ?? false)
    : actionButton("Block at this node", blockQuestion({ kind: "peer", subject: site.site })));

export const site = {
    title: "Site",
    every: 5,
    async load({ name }) {
        const of = encodeURIComponent(name);
        const [loads, catalog, { receipts }] = await Promise.all([
            read("/mesh/load"), read("/mesh/catalog"), read(`/mesh/receipts?limit=15&site=${of}`),
        ]);
        return { loads, catalog, receipts };
    },
    view(data, { name }) {
        const { mesh } = known;
        const found = mesh.sites.find(one => one.site === name);
        if (!found) return [
            h("h1", { tabindex: -1 }, name), h("p", {}, "This site is not currently in the mesh. ", link("#/sites", "All sites")),
        ];
        const isHere = isOwn(mesh, found);
        const way = linkTo(mesh, found);
        return [
            h("h1", { tabindex: -1 }, name, " ", state(siteState(found))),
            troubles(findingsAbout("site", name)),
            facts([
                ["Round trip", isHere ? "this node's own site" : way.state === "down"
                    ? "no link" : span(way.milliseconds && way.milliseconds / 1000)],
                ["Connections", !isHere && way.isOutbound && `outbound only, via ${way.via.join(", ") || "no node at present"}`],
            ]),
            actions(mesh, found),
            section("Nodes", nodeTable(mesh, found)),
            section("Models", modelTable(found, data?.loads, data?.catalog)),
            section("Load since this page was opened", lines(known.loads.get(name) ?? [])),
            section("If this site goes down", dependence(mesh, found)),
            section("Recent requests attempted at this site", requestTable(data?.receipts ?? [])),
        ];
    },
};
