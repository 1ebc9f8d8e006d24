// Overview page: problems and advice, members, models, and where requests are routed and why.

import { h } from "./dom.js";
import { clock, count, plural } from "./format.js";
import { store } from "./known.js";
import { legend, map, recentRequestsBySite, unreportedCount } from "./map.js";
import { state } from "./marks.js";
import { load, models } from "./mesh.js";
import { bySeverity, modelTable } from "./models.js";
import { bar, link, section } from "./parts.js";
import { requestLink } from "./requests.js";
import { byImportance, maintenanceNotices, siteTable } from "./sites.js";
import { findingList, siteLink } from "./troubles.js";
import { OUTCOMES, SHORT_REASONS, outcomeKind } from "./words.js";

const MAX_ROWS = 12;
const MAX_REQUESTS = 10;
const MAX_FINDINGS = 8;
const MAX_HEAVY_USERS = 3;

function headline(findings) {
    if (!findings) return "Checking the nodes";
    const total = findings.length;
    return total ? `${plural(total, "problem")} ${total === 1 ? "needs" : "need"} attention` : "Nothing is wrong";
}

const summary = mesh => {
    const { running, slots } = load(mesh.sites.flatMap(site => site.models));
    const alive = mesh.sites.flatMap(site => site.nodes).filter(node => node.state === "alive").length;
    return `${plural(mesh.sites.length, "site")}, ${plural(alive, "node")} alive, ${plural(models(mesh).size, "model")}, `
        + `${count(running)} of ${count(slots)} slots busy`;
};

const problemList = (findings, limit) => [
    findingList(findings.slice(0, limit)),
    findings.length > limit && h("p", {}, link("#/?all", `and ${findings.length - limit} less severe`)),
];

const heavyUserNotices = mesh => (mesh.heavyUsers ?? []).slice(0, MAX_HEAVY_USERS).map(({ user, model, requests }) =>
    h("p", { class: "muted" }, `Heavy user: ${user} has ${plural(requests, "request")} open for ${model}. Other users go first.`));

function modelSection(mesh) {
    const all = bySeverity(mesh);
    return section("What runs where", modelTable(mesh, all.slice(0, MAX_ROWS)),
        all.length > MAX_ROWS && h("p", {}, link("#/models", `All ${all.length} models`)));
}

function trafficSection() {
    const sent = [...recentRequestsBySite()].sort(([, a], [, b]) => b - a);
    const max = sent[0]?.[1] ?? 0;
    return section("Where requests go",
        sent.length
            ? h("ul", { class: "sent" }, sent.slice(0, 6).map(([site, number]) => h("li", { "data-key": site },
                link(siteLink(site), site), bar(number / max), h("span", {}, count(number)))))
            : store.requests.length === 0 && h("p", { class: "none" }, "This node received no requests in the last minute."),
        unreportedCount() > 0 && h("p", { class: "muted" }, `and ${count(unreportedCount())} more, too many to report individually`),
        store.requests.length > 0 && h("ol", { class: "latest" }, store.requests.slice(0, MAX_REQUESTS).map(requestItem)),
        h("p", {}, link("#/requests", "All requests")));
}

function requestItem(request) {
    const kind = outcomeKind(request.outcome);
    return h("li", { "data-key": request.requestId },
        clock(request.at), h("div", {},
            link(requestLink(request), h("span", {}, request.model, request.site && ` → ${request.site}`)),
            h("span", { class: "muted" }, kind === "answered" ? SHORT_REASONS[request.reason] ?? "" : state(kind, OUTCOMES[kind]))));
}

export const overview = {
    title: "Overview",
    view(_, { query }) {
        const { mesh } = store;
        const sites = byImportance(mesh);
        return [
            h("h1", { tabindex: -1 }, headline(store.findings)),
            h("p", { class: "lead" }, summary(mesh)),
            maintenanceNotices(mesh),
            heavyUserNotices(mesh),
            problemList(store.findings ?? [], query.has("all") ? Infinity : MAX_FINDINGS),
            h("div", { class: "beside" },
                h("div", {}, section("Mesh as seen from this node", map(), legend()), modelSection(mesh)),
                trafficSection()),
            section("Sites", siteTable(mesh, sites.slice(0, MAX_ROWS)),
                sites.length > MAX_ROWS && h("p", {}, link("#/sites", `All ${sites.length} sites`))),
        ];
    },
};
