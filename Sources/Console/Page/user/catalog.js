// How a model of `/v1/models` is described to users, and how they start one.

import { h } from "../dom.js";
import { count, duration, now, utc } from "../format.js";
import { state } from "../marks.js";
import { call, onToken, read } from "../node.js";
import { errorMessage } from "../parts.js";
import { reload } from "../router.js";
import { notifyWatchers } from "../watch.js";

const MAX_ROWS = 100;
/** Long enough to reach the site that starts the model. The start goes on after it. */
const START_DEADLINE_SECONDS = 5;
const STATE_ORDER = ["running", "starting", "queued", "stopped"];
const ABILITIES = { structuredOutput: "structured output", logprobs: "log probabilities" };

export const readModels = async () => (await read("/v1/models?all=true")).data;
export const modelLink = id => `#/model/${encodeURIComponent(id)}`;
export const abilities = model => model.capabilities.map(name => ABILITIES[name] ?? name).join(", ");
export const retirement = model => model.retires && `Retires on ${model.retires}${model.successor ? `, then use ${model.successor}` : ""}`;

export function sortByState(models) {
    const rank = model => STATE_ORDER.includes(model.state) ? STATE_ORDER.indexOf(model.state) : STATE_ORDER.length;
    return models.toSorted((a, b) => rank(a) - rank(b) || a.id.localeCompare(b.id));
}

/** `[rows, note]`: as many models as a table shows, and a note if there are more. */
export const firstRows = (models, advice) => [models.slice(0, MAX_ROWS), models.length > MAX_ROWS
    && h("p", { class: "muted" }, `These are ${MAX_ROWS} of ${count(models.length)} models. ${advice}`)];

/** One notice for each site that has announced maintenance. */
export function maintenanceNotices(models) {
    const announced = models.flatMap(model => model.sites).filter(site => site.maintenance
        && (!site.maintenance.until || Date.parse(site.maintenance.until) > now()));
    const minute = time => utc(time).replace(/:\d\d UTC/, " UTC");
    return h("div", {}, [...new Map(announced.map(site => [site.site, site.maintenance]))].map(([site, { from, until }]) =>
        h("p", { class: "notice" }, `Maintenance at ${site} from ${minute(from)} until ${until ? minute(until) : "further notice"}.`)));
}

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

/** A request is what starts a model, so this sends the smallest one. */
async function start(model) {
    const can = ability => model.capabilities.includes(ability);
    const [path, body] = can("embeddings") && !can("chat") ? ["embeddings", { input: "." }]
        : can("completions") && !can("chat") ? ["completions", { prompt: ".", max_tokens: 1 }]
        : ["chat/completions", { messages: [{ role: "user", content: "." }], max_tokens: 1 }];
    starts.set(model.id, { isPending: true });
    notifyWatchers();
    reload();
    const problem = await call(`/v1/${path}`, {
        method: "POST", headers: { "Mesh-Deadline": START_DEADLINE_SECONDS }, body: { model: model.id, ...body },
    }).then(() => null, error => /is being started/.test(error.message) || error.status === 401 ? null : error);
    starts.set(model.id, { problem });
    reload();
}

export const startButton = model => model.start && !model.start.in_progress && h("button", {
    type: "button", "aria-label": `Start ${model.id}`, disabled: starts.get(model.id)?.isPending, onclick: () => start(model),
}, "Start");

/** Seconds until the models are read again: soon while one is starting. */
export const refreshSeconds = models => models?.some(model => model.start?.in_progress || starts.has(model.id) && model.start) ? 2 : 10;
