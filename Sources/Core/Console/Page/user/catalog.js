// How a model of `/v1/models` is described to users, and how they start one.

import { h } from "../dom.js";
import { count, duration, now, period, plural } from "../format.js";
import { state } from "../marks.js";
import { call, onToken, read } from "../node.js";
import { errorMessage } from "../parts.js";
import { reload } from "../router.js";
import { notifyWatchers } from "../watch.js";
import { session } from "./session.js";
import { recall, remember } from "./work.js";

/**
 * @typedef {{ site: string, data_classes: string[], data_paths: string[] }} Site
 * @typedef {{ id: string, state: string, capabilities: string[], sites: Site[], description?: string }} Model
 */

const MAX_ROWS = 100;
/** Long enough to reach the site that starts the model. The start goes on after it. */
const START_DEADLINE_SECONDS = 5;
const STATE_ORDER = ["running", "starting", "queued", "stopped"];
const CAPABILITY_NAMES = { structuredOutput: "structured output", logprobs: "log probabilities", imageGeneration: "image generation" };
const SIMULATED_DESCRIPTION = "This model is simulated";
const MAX_MODELS_NAMED = 5;
/** As many as the node remembers for a user. */
const MAX_FAILURES_LISTED = 20;
const SILENCE = "UklGRigAAABXQVZFZm10IBAAAAABAAEAgD4AAAB9AAACABAAZGF0YQQAAAAAAAAA";
/** `[capability, path, fields]` */
const SMALLEST_REQUESTS = [
    ["chat", "/v1/chat/completions", { messages: [{ role: "user", content: "." }], max_tokens: 1 }],
    ["embeddings", "/v1/embeddings", { input: "." }],
    ["completions", "/v1/completions", { prompt: ".", max_tokens: 1 }],
    ["rerank", "/v1/rerank", { query: ".", documents: ["."] }],
    ["score", "/v1/score", { text_1: ".", text_2: "." }],
    ["pooling", "/pooling", { input: "." }],
    ["transcription", "/v1/audio/transcriptions"],
    ["speech", "/v1/audio/speech", { input: ".", voice: "alloy" }],
    ["imageGeneration", "/v1/images/generations", { prompt: "." }],
    ["tokenization", "/v1/tokenize", { prompt: "." }],
];

export const readModels = async () => (await read("/v1/models?all=true")).data;
export const modelLink = id => `#/model/${encodeURIComponent(id)}`;
export const capabilityName = name => CAPABILITY_NAMES[name] ?? name;
export const capabilities = model => model.capabilities.map(capabilityName).join(", ");
export const isRecommended = model => model.id === session.site?.recommendedModel;
export const recommendation = model => isRecommended(model) && h("span", { class: "recommended" }, "Recommended");
export const retirement = model => model.retires && `Retires on ${model.retires}${model.successor ? `, then use ${model.successor}` : ""}`;

/**
 * The recommended model comes first, whatever its state.
 * @returns {Model[]}
 */
export function sortByState(models) {
    const rank = model => STATE_ORDER.includes(model.state) ? STATE_ORDER.indexOf(model.state) : STATE_ORDER.length;
    return models.toSorted((a, b) => isRecommended(b) - isRecommended(a) || rank(a) - rank(b) || a.id.localeCompare(b.id));
}

/** `[rows, note]`: as many models as a table shows, and a note if there are more. */
export const firstRows = (models, advice) => [models.slice(0, MAX_ROWS), models.length > MAX_ROWS
    && h("p", { class: "muted" }, `These are ${MAX_ROWS} of ${count(models.length)} models. ${advice}`)];

/** One notice for each site that has announced maintenance, with its models. */
export function maintenanceNotices(models) {
    const isAnnounced = ({ maintenance }) => maintenance && (!maintenance.until || Date.parse(maintenance.until) > now());
    const announced = models.flatMap(model => model.sites.filter(isAnnounced).map(site => ({ ...site, model: model.id })));
    return h("div", {}, [...Map.groupBy(announced, entry => entry.site)].map(([site, entries]) => {
        const names = entries.length > MAX_MODELS_NAMED ? plural(entries.length, "model") : entries.map(entry => entry.model).join(", ");
        return h("p", { class: "notice" }, `Maintenance at ${site} ${period(entries[0].maintenance)}. It affects ${names} there.`);
    }));
}

/**
 * A warning to put beside a table's answers. The models of `meshnode demo` say in their description that they are simulated.
 * @param {Model[]} models
 * @param {string} id the model that answered
 */
export const simulationNotice = (models, id) => h("div", {},
    models.find(model => model.id === id)?.description?.startsWith(SIMULATED_DESCRIPTION)
    && h("p", { class: "notice" }, `These answers are simulated. ${id} is not a real model, and it answers at random.`));

function startText({ state: name, start }) {
    if (name === "running" || start === undefined) return null;
    const time = start.eta_seconds === null ? "" : `about ${duration(Math.max(start.eta_seconds, 1))}`;
    if (!start.in_progress) return time ? `Can be ready ${time} after you start it` : "Can be started; how long that takes is not known";
    const expected = start.eta_seconds === 0 ? "later than expected" : time ? `ready in ${time}` : "no estimate yet";
    return `At ${start.site}, ${expected}${start.job ? `: ${start.job}` : ""}`;
}

/** The starts that this user asked for, by model: `{ isPending }` or `{ problem }`. */
const starts = new Map();
onToken(() => starts.clear());

export function modelState(model) {
    const problem = model.state !== "running" && !model.start?.in_progress && starts.get(model.id)?.problem;
    return [state(model.state), startText(model) && h("span", { class: "detail" }, startText(model)), problem && errorMessage(problem)];
}

function recordingForm(model) {
    const form = new FormData();
    form.append("model", model.id);
    form.append("file", new Blob([Uint8Array.from(atob(SILENCE), letter => letter.charCodeAt(0))], { type: "audio/wav" }), "start.wav");
    return form;
}

/** The requests that this tab has sent to start a model. They fail by design. */
export const startRequests = () => recall("starts") ?? [];

/** A request is what starts a model, so this sends the smallest one. */
async function start(model) {
    const task = model.endpoints && ["tasks", "/v1/tasks", { endpoint: model.endpoints[0] }];
    const [capability, path, fields] = SMALLEST_REQUESTS.find(([name]) => model.capabilities.includes(name))
        ?? task ?? SMALLEST_REQUESTS[0];
    starts.set(model.id, { isPending: true });
    notifyWatchers();
    reload();
    const error = await call(path, {
        method: "POST", headers: { "Mesh-Deadline": START_DEADLINE_SECONDS },
        body: capability === "transcription" ? recordingForm(model) : { model: model.id, ...fields },
    }).then(() => null, problem => problem);
    if (error?.details?.starting) remember("starts", [error.details.requestId, ...startRequests()].slice(0, MAX_FAILURES_LISTED));
    starts.set(model.id, { problem: error?.details?.starting || error?.status === 401 ? null : error });
    reload();
}

export const startButton = model => model.start && !model.start.in_progress && h("button", {
    type: "button", "aria-label": `Start ${model.id}`, disabled: starts.get(model.id)?.isPending, onclick: () => start(model),
}, "Start");

/** Seconds until the models are read again: soon while one is starting. */
export const refreshSeconds = models => models?.some(model => model.start?.in_progress || starts.has(model.id) && model.start) ? 2 : 10;
