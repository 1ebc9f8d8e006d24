// Client-side mesh state. Events signal a change, which triggers a fetch.

import { now, setClock } from "./format.js";
import { load } from "./mesh.js";
import { call, hasToken, onToken, read } from "./node.js";
import { events } from "./stream.js";
import { notifyWatchers } from "./watch.js";

const MAX_REQUESTS = 300;
const MAX_EVENTS = 1000;
const MAX_SAMPLES = 360;
/** Polling interval: load changes produce no event. */
const POLL_SECONDS = 5;
/** Health polling interval: each check queries all nodes. */
const HEALTH_SECONDS = 15;
/** Delay before a fetch that an event triggers, so that a burst of events causes one fetch. */
const MIN_POLL_MILLISECONDS = 100;
/** Event stream timeout. Heartbeats arrive every 5 s. */
const STREAM_TIMEOUT_SECONDS = 15;

export const store = {
    /** The latest `/mesh/topology` response. */
    mesh: null,
    /** The latest `/mesh/health` findings, most severe first; null until the first response. */
    findings: null,
    /** Requests received by this node, newest first. */
    requests: [],
    /** Request counts per site and second for the last minute: `{ second, site, number }`. */
    sent: [],
    /** All other events, newest first. */
    events: [],
    /** Load samples per site since the page was opened: `{ at, running, slots }`. */
    loads: new Map(),
    /** Whether the event stream is connected. */
    isLive: false,
    problem: null,
};

const requestWatchers = new Set();
/** Calls `watcher` with each request that has just ended. */
export const watchRequests = watcher => requestWatchers.add(watcher);

/** All tabs share six connections per node and each event stream holds one, so hidden tabs pause. */
const isActive = () => hasToken() && !document.hidden;

// The mesh

let timer;
let isReading = false;
let shouldReadAgain = false;

function scheduleRead(milliseconds) {
    clearTimeout(timer);
    timer = setTimeout(readMesh, milliseconds);
}

async function readMesh() {
    if (!isActive()) return;
    if (isReading) {
        shouldReadAgain = true;
        return;
    }
    isReading = true;
    shouldReadAgain = false;
    try {
        const mesh = await read("/mesh/topology");
        setClock(mesh.at);
        store.mesh = hasToken() ? mesh : null;
        store.problem = null;
        recordLoads(mesh);
        readHealth();
    } catch (error) {
        store.problem = error;
    }
    isReading = false;
    notifyWatchers();
    if (isActive()) scheduleRead(shouldReadAgain ? MIN_POLL_MILLISECONDS : POLL_SECONDS * 1000);
}

let healthReadAt = 0;
let isReadingHealth = false;

async function readHealth() {
    if (isReadingHealth || Date.now() - healthReadAt < HEALTH_SECONDS * 1000) return;
    healthReadAt = Date.now();
    isReadingHealth = true;
    // `readMesh` reports node errors.
    const response = await read("/mesh/health").catch(() => null);
    isReadingHealth = false;
    store.findings = hasToken() ? response?.findings ?? null : null;
    notifyWatchers();
}

function recordLoads(mesh) {
    for (const site of mesh.sites) {
        const loads = store.loads.get(site.site) ?? [];
        loads.push({ at: now(), ...load(site.models) });
        store.loads.set(site.site, loads.slice(-MAX_SAMPLES));
    }
}

// Events

let lastEventId = "0";
let listener;

async function listen(signal) {
    const silence = new AbortController();
    let timeout;
    const resetTimeout = () => {
        clearTimeout(timeout);
        timeout = setTimeout(() => silence.abort(), STREAM_TIMEOUT_SECONDS * 1000);
    };
    resetTimeout();
    try {
        const response = await call("/mesh/events", {
            headers: { "Last-Event-ID": lastEventId }, signal: AbortSignal.any([signal, silence.signal]),
        });
        store.isLive = true;
        notifyWatchers();
        const monitored = new Response(response.body.pipeThrough(new TransformStream({
            transform(chunk, controller) {
                resetTimeout();
                controller.enqueue(chunk);
            },
        })));
        for await (const event of events(monitored)) handleEvent(event);
    } finally {
        clearTimeout(timeout);
        store.isLive = false;
        notifyWatchers();
    }
}

function handleEvent({ id, event, data, comment }) {
    const leftOut = Number(comment?.match(/^(\d+) left out$/)?.[1] ?? 0);
    lastEventId = id;
    const entry = { ...JSON.parse(data), id, event, leftOut };
    if (event === "route") {
        recordRequest(entry);
        countRequest(entry);
        // Do not notify watchers of replayed events.
        if (now() - Date.parse(entry.at) < 10_000) for (const watcher of requestWatchers) watcher(entry);
    } else {
        store.events.unshift(entry);
        store.events.length = Math.min(store.events.length, MAX_EVENTS);
        if (event !== "batch") {
            healthReadAt = 0;
            scheduleRead(MIN_POLL_MILLISECONDS);
        }
    }
    notifyWatchers();
}

/** Requests arrive in completion order but are shown by start time. */
export const latestFirst = (a, b) => Date.parse(b.at) - Date.parse(a.at);

function recordRequest(request) {
    if (store.requests.some(item => item.requestId === request.requestId)) return;
    store.requests.unshift(request);
    store.requests.sort(latestFirst);
    store.requests.length = Math.min(store.requests.length, MAX_REQUESTS);
}

/** Counts requests separately, because the request list is capped. */
function countRequest({ at, site, leftOut }) {
    const second = Math.floor(Date.parse(at) / 1000);
    const add = (target, number) => {
        const bucket = store.sent.find(item => item.second === second && item.site === target);
        if (bucket) bucket.number += number;
        else store.sent.unshift({ second, site: target, number });
    };
    if (site) add(site, 1);
    if (leftOut) add(null, leftOut);
    const oldest = now() / 1000 - 60;
    store.sent = store.sent.filter(item => item.second >= oldest);
}

async function keepListening(signal) {
    for (let delay = 500; !signal.aborted; delay = Math.min(delay * 2, 10_000)) {
        try {
            await listen(signal);
            delay = 500;
        } catch {
            // `readMesh` reports the error.
        }
        if (!signal.aborted) await new Promise(done => setTimeout(done, delay));
    }
}

function resume() {
    listener?.abort();
    clearTimeout(timer);
    if (!isActive()) return;
    listener = new AbortController();
    readMesh();
    keepListening(listener.signal);
}

async function handleTokenChange() {
    resume();
    if (!hasToken()) {
        Object.assign(store, { mesh: null, findings: null, requests: [], sent: [], events: [], isLive: false });
        healthReadAt = 0;
        store.loads.clear();
        lastEventId = "0";
        return notifyWatchers();
    }
    try {
        for (const receipt of (await read("/mesh/receipts?limit=30")).receipts.reverse()) recordRequest(receipt);
        notifyWatchers();
    } catch {
        // `readMesh` reports the error.
    }
}

export function start() {
    onToken(handleTokenChange);
    document.addEventListener("visibilitychange", resume);
    handleTokenChange();
}
