// Model page: where the model is offered and how a request would be routed now.

import { h } from "./dom.js";
import { actionButton, post } from "./dialog.js";
import { blockDialog } from "./blocks.js";
import { DASH, count, duration } from "./format.js";
import { jobSection, sharedJobSection } from "./jobs.js";
import { store } from "./known.js";
import { mark, state } from "./marks.js";
import { bestState, models } from "./mesh.js";
import { retirement } from "./models.js";
import { read } from "./node.js";
import { bar, link, section, table } from "./parts.js";
import { requestTable } from "./requests.js";
import { findingList, findingsAbout, siteLink } from "./troubles.js";
import { REASONS } from "./words.js";

const WAIT_PARTS = {
    distanceSeconds: "for the distance", slotSeconds: "for a slot", promptsSeconds: "for other prompts",
    readingSeconds: "for its own prompt", runningSeconds: "for other answers", lateSeconds: "for recent delays",
};
const NOTICEABLE_SECONDS = 0.001;

function expectedWait({ expectedSeconds, wait }) {
    const parts = Object.entries(WAIT_PARTS).filter(([part]) => wait[part] >= NOTICEABLE_SECONDS)
        .map(([part, words]) => `${duration(wait[part])} ${words}`);
    return h("p", {}, (parts.length ? `Expected wait ${duration(expectedSeconds)}: ${parts.join(", ")}` : "No wait expected")
        + (wait.cachedTokens > 0 ? `; about ${count(wait.cachedTokens)} tokens cached` : ""));
}

/** Routing candidates: the selected one first, then by expected wait, then the excluded ones with the reason. */
export function candidates(all, chosen, chosenLabel = "goes here") {
    const isChosen = candidate => candidate.site === chosen?.site && (!chosen.node || candidate.node === chosen.node);
    const seconds = candidate => candidate.excluded ? Number.MAX_VALUE : candidate.expectedSeconds ?? 0;
    const sorted = [...all].sort((a, b) => isChosen(b) - isChosen(a) || seconds(a) - seconds(b));
    return h("ol", { class: "candidates" }, sorted.map(candidate => h("li", {
        class: isChosen(candidate) ? "chosen" : candidate.excluded ? "out" : "", "data-key": `${candidate.site}/${candidate.node}`,
    },
    h("div", { class: "who" }, mark(isChosen(candidate) ? "good" : candidate.excluded ? "bad" : "idle"),
        link(siteLink(candidate.site), `${candidate.site}/${candidate.node}`), isChosen(candidate) && h("strong", {}, chosenLabel)),
    candidate.wait && expectedWait(candidate),
    candidate.excluded
        ? h("p", {}, `Excluded: ${candidate.excluded}`)
        : h("p", {}, bar(candidate.score), `${Math.round((candidate.score ?? 0) * 100)} % chance of a free slot; `
            + (candidate.free >= 0 ? `${count(candidate.free)} of ${count(candidate.slots)} free`
                : `${count(-candidate.free)} queued for ${count(candidate.slots)} slots`)
            + (candidate.local ? ", local" : candidate.roundTripSeconds == null ? "" : `, ${duration(candidate.roundTripSeconds)} away`)
            + (candidate.ageSeconds > 0 ? `, reported ${duration(candidate.ageSeconds)} ago` : "")))));
}

function routeSummary(route) {
    if (!route.chosen && route.start) {
        const expected = route.start.etaSeconds > 0 ? `, expected in ${duration(route.start.etaSeconds)}` : "";
        return route.start.underWay
            ? `The model is starting at ${route.start.site}${expected}: a request would wait for it.`
            : `The model is not running: a request would start it at ${route.start.site}${expected}.`;
    }
    if (!route.chosen) return "No site can serve a request for this model now.";
    return `A request would go to ${route.chosen}, because ${REASONS[route.reason] ?? route.reason}.`
        + (route.queues ? " It would be queued there for a slot." : "");
}

/** This node's catalog entry for the model. */
const localEntry = (data, name) => data?.catalog.models.find(entry => entry.id === name)?.sites
    .find(place => place.site === store.mesh.self.site && place.node === store.mesh.self.node);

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

const fact = field => field?.value ?? DASH;

const variants = places => table("Sites that offer the model", [
    { title: "Site", cell: place => link(siteLink(place.site), `${place.site}/${place.node}`) },
    { title: "State", cell: place => [state(place.state), h("span", { class: "muted" },
        place.stateReason ?? (place.etaSeconds ? `for ${duration(place.etaSeconds)} more` : ""), retirement([place]))] },
    { title: "Context", isNumber: true, cell: place => count(place.contextTokens) },
    { title: "Capabilities", isWide: true, cell: place => place.capabilities.join(", ") || DASH },
    { title: "Revision", cell: place => fact(place.revision) },
    { title: "Data type", cell: place => fact(place.dtype) },
    { title: "Engine", cell: place => `${fact(place.engine)} ${place.engineVersion?.value ?? ""}` },
    { title: "Access", cell: place => place.highAssurance ? "users logged in at that site" : place.policy },
], places, { key: place => `${place.site}/${place.node}`, isStacked: true });

const tokenShare = field => ({ totals }) => totals.promptTokens ? `${Math.round(100 * totals[field] / totals.promptTokens)} %` : DASH;
const meanWait = field => ({ totals }) => totals.streams ? duration(totals[field] / totals.streams) : DASH;

const estimates = places => table("Estimates and outcomes since this node started", [
    { title: "Site", cell: place => link(siteLink(place.site), `${place.site}/${place.node}`) },
    { title: "Prompt tokens", isNumber: true, cell: place => count(place.totals.promptTokens) },
    { title: "Expected cached", isNumber: true, cell: tokenShare("expectedCachedTokens") },
    { title: "Reported cached", isNumber: true, cell: tokenShare("cachedTokens") },
    { title: "Expected wait", isNumber: true, cell: meanWait("expectedWaitSeconds") },
    { title: "Real wait", isNumber: true, cell: meanWait("realWaitSeconds") },
    { title: "Mean error", isNumber: true, cell: meanWait("waitErrorSeconds") },
], places, { key: place => `${place.site}/${place.node}`, isStacked: true });

export const model = {
    title: "Model",
    every: 5,
    async load({ name }) {
        const encoded = encodeURIComponent(name);
        const [route, catalog, { receipts }] = await Promise.all([
            read(`/mesh/route?model=${encoded}`), read("/mesh/catalog"), read(`/mesh/receipts?limit=15&model=${encoded}`),
        ]);
        const hasJobs = localEntry({ catalog }, name)?.backend === "job";
        const jobs = hasJobs ? await read("/mesh/jobs") : undefined;
        const plan = jobs?.models.find(entry => entry.id === name);
        return { route, catalog, receipts, plan, sharedJob: jobs?.sharedJobs.find(entry => entry.name === plan?.sharedJob) };
    },
    view(data, { name }) {
        const places = models(store.mesh).get(name) ?? [];
        return [
            h("h1", { tabindex: -1 }, name, " ", places.length > 0 && state(bestState(places))),
            findingList(findingsAbout("model", name)),
            h("p", { class: "buttons" }, link(`#/try?model=${encodeURIComponent(name)}`, "Try it", { class: "button" }),
                localEntry(data, name) && pinButton(name, localEntry(data, name).kept),
                actionButton("Block at this node", blockDialog({ kind: "model", subject: name }))),
            data && section("Current routing", h("p", { class: "verdict" }, routeSummary(data.route)),
                candidates(data.route.candidates, data.route.chosen && { site: data.route.chosen, node: data.route.node })),
            data && section("Sites", variants(data.catalog.models.find(entry => entry.id === name)?.sites ?? [])),
            data?.route.history.length > 0 && section("Caches and waits", estimates(data.route.history)),
            data?.plan && jobSection(data.plan),
            data?.sharedJob && sharedJobSection(data.sharedJob, name),
            data && section("Recent requests", requestTable(data.receipts)),
        ];
    },
};
