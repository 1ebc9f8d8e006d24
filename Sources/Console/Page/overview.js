// Overview page: problems and advice, members, models, and where requests are routed and why.

import { h } from "./dom.js";
import { clock, count, many } from "./format.js";
import { known } from "./known.js";
import { legend, map, notTold, sentLately } from "./map.js";
import { state } from "./marks.js";
import { load, models } from "./mesh.js";
import { byTrouble, modelTable } from "./models.js";
import { bar, link, section } from "./parts.js";
import { requestLink } from "./requests.js";
import { byImportance, siteTable } from "./sites.js";
import { siteLink, troubles } from "./troubles.js";
import { BRIEFLY, OUTCOMES, outcomeKind } from "./words.js";

const SHOWN = 12;
const REQUESTS = 10;
const TROUBLES = 8;

function health(found) {
    if (!found) return "Checking the nodes";
    const wrong = found.length;
    return wrong ? `${many(wrong, "problem")} ${wrong === 1 ? "needs" : "need"} attention` : "Nothing is wrong";
}

const summary = mesh => {
    const { running, slots } = load(mesh.sites.flatMap(site => site.models));
    const alive = mesh.sites.flatMap(site => site.nodes).filter(node => node.state === "alive").length;
    return `${many(mesh.sites.length, "site")}, ${many(alive, "node")} alive, ${many(models(mesh).size, "model")}, `
        + `${count(running)} of ${count(slots)} slots busy`;
};

const wrong = (found, shown) => [
    troubles(found.slice(0, shown)),
    found.length > shown && h("p", {}, link("#/?all", `and ${found.length - shown} less severe`)),
];

function whatRuns(mesh) {
    const all = byTrouble(mesh);
    return section("What runs where", modelTable(mesh, all.slice(0, SHOWN)),
        all.length > SHOWN && h("p", {}, link("#/models", `All ${all.length} models`)));
}

function flow() {
    const sent = [...sentLately()].sort(([, a], [, b]) => b - a);
    const most = sent[0]?.[1] ?? 0;
    return section("Where requests go",
        sent.length
            ? h("ul", { class: "sent" }, sent.slice(0, 6).map(([site, number]) => h("li", { "data-key": site },
                link(siteLink(site), site), bar(number / most), h("span", {}, count(number)))))
            : known.requests.length === 0 && h("p", { class: "none" }, "This node received no requests in the last minute."),
        notTold() > 0 && h("p", { class: "muted" }, `and ${count(notTold())} more, too many to report individually`),
        known.requests.length > 0 && h("ol", { class: "latest" }, known.requests.slice(0, REQUESTS).map(latest)),
        h("p", {}, link("#/requests", "All requests")));
}

function latest(request) {
    const kind = outcomeKind(request.outcome);
    return h("li", { "data-key": request.requestId },
        clock(request.at), h("div", {},
            link(requestLink(request), h("span", {}, request.model, request.site && ` → ${request.site}`)),
            h("span", { class: "muted" }, kind === "answered" ? BRIEFLY[request.reason] ?? "" : state(kind, OUTCOMES[kind]))));
}

export const overview = {
    title: "Overview",
    view(_, { query }) {
        const { mesh } = known;
        const sites = byImportance(mesh);
        return [
            h("h1", { tabindex: -1 }, health(known.findings)),
            h("p", { class: "lead" }, summary(mesh)),
            wrong(known.findings ?? [], query.has("all") ? Infinity : TROUBLES),
            h("div", { class: "beside" },
                h("div", {}, section("Mesh as seen from this node", map(), legend()), whatRuns(mesh)),
                flow()),
            section("Sites", siteTable(mesh, sites.slice(0, SHOWN)),
                sites.length > SHOWN && h("p", {}, link("#/sites", `All ${sites.length} sites`))),
        ];
    },
};
