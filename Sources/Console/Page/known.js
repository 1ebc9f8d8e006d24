// Client-side mesh state. Events signal a change, which triggers a fetch.

import { load } from "./mesh.js";
import { call, hasToken, onToken, read } from "./node.js";
import { events } from "./stream.js";

const REQUESTS = 300;
const EVENTS = 1000;
const SAMPLES = 360;
/** Polling interval: load changes produce no event. */
const READ_SECONDS = 5;
/** Health polling interval: each check queries all nodes. */
const HEALTH_SECONDS = 15;
const SOONEST_MILLISECONDS = 100;
/** Event stream timeout. Heartbeats arrive every 5 s. */
const SILENCE_SECONDS = 15;

export const known = {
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

const watchers = new Set();
const requestWatchers = new Set();
/** Calls `watcher` when the state changes. */
export const watch = watcher => watchers.add(watcher);
/** Calls `watcher` with each request that has just ended. */
export const watchRequests = watcher => requestWatchers.add(watcher);

let isTold = false;
export function changed() {
    if (isTold) return;
    isTold = true;
    requestAnimationFrame(() => {
        isTold = false;
        for (const watcher of watchers) watcher();
    });
}

let ahead = 0;
/** The node's clock, milliseconds since 1970: the browser's clock may be wrong. */
export const now = () => Date.now() + ahead;

/** All tabs share six connections per node and each event stream holds one, so hidden tabs pause. */
const isActive = () => hasToken() && !document.hidden;

// The mesh

let timer;
let reading = false;
let again = false;

function readSoon(milliseconds) {
    clearTimeout(timer);
    timer = setTimeout(readMesh, milliseconds);
}

async function readMesh() {
    if (!isActive()) return;
    if (reading) {
        again = true;
        return;
    }
    reading = true;
    again = false;
    try {
        const mesh = await read("/mesh/topology");
        ahead = Date.parse(mesh.at) - Date.now();
        known.mesh = hasToken() ? mesh : null;
        known.problem = null;
        noteLoads(mesh);
        readHealth();
    } catch (error) {
        known.problem = error;
    }
    reading = false;
    changed();
    if (isActive()) readSoon(again ? SOONEST_MILLISECONDS : READ_SECONDS * 1000);
}

let healthReadAt = 0;
let isReadingHealth = false;

async function readHealth() {
    if (isReadingHealth || Date.now() - healthReadAt < HEALTH_SECONDS * 1000) return;
    healthReadAt = Date.now();
    isReadingHealth = true;
    // `readMesh` reports node errors.
    const answer = await read("/mesh/health").catch(() => null);
    isReadingHealth = false;
    known.findings = hasToken() ? answer?.findings ?? null : null;
    changed();
}

function noteLoads(mesh) {
    for (const site of mesh.sites) {
        const loads = known.loads.get(site.site) ?? [];
        loads.push({ at: now(), ...load(site.models) });
        known.loads.set(site.site, loads.slice(-SAMPLES));
    }
}

// Events

let last = "0";
let listening;

async function listen(signal) {
    const silence = new AbortController();
    let timeout;
    const alive = () => {
        clearTimeout(timeout);
        timeout = setTimeout(() => silence.abort(), SILENCE_SECONDS * 1000);
    };
    alive();
    try {
        const answer = await call("/mesh/events", {
            headers: { "Last-Event-ID": last }, signal: AbortSignal.any([signal, silence.signal]),
        });
        known.isLive = true;
        changed();
        const counted = new Response(answer.body.pipeThrough(new TransformStream({
            transform(piece, controller) {
                alive();
                controller.enqueue(piece);
            },
        })));
        for await (const event of events(counted)) take(event);
    } finally {
        clearTimeout(timeout);
        known.isLive = false;
        changed();
    }
}

function take({ id, event, data, comment }) {
    const leftOut = Number(comment?.match(/^(\d+) left out$/)?.[1] ?? 0);
    last = id;
    const entry = { ...JSON.parse(data), id, event, leftOut };
    if (event === "route") {
        note(entry);
        count(entry);
        // Do not notify watchers of replayed events.
        if (now() - Date.parse(entry.at) < 10_000) for (const watcher of requestWatchers) watcher(entry);
    } else {
        known.events.unshift(entry);
        known.events.length = Math.min(known.events.length, EVENTS);
        if (event !== "batch") {
            healthReadAt = 0;
            readSoon(SOONEST_MILLISECONDS);
        }
    }
    changed();
}

/** Requests arrive in completion order but are shown by start time. */
export const latestFirst = (a, b) => Date.parse(b.at) - Date.parse(a.at);

function note(request) {
    if (known.requests.some(one => one.requestId === request.requestId)) return;
    known.requests.unshift(request);
    known.requests.sort(latestFirst);
    known.requests.length = Math.min(known.requests.length, REQUESTS);
}

/** Counts requests separately, because the request list is capped. */
function count({ at, site, leftOut }) {
    const second = Math.floor(Date.parse(at) / 1000);
    const add = (where, number) => {
        const last = known.sent.find(one => one.second === second && one.site === where);
        if (last) last.number += number;
        else known.sent.unshift({ second, site: where, number });
    };
    if (site) add(site, 1);
    if (leftOut) add(null, leftOut);
    const oldest = now() / 1000 - 60;
    known.sent = known.sent.filter(one => one.second >= oldest);
}

async function keepListening(signal) {
    for (let pause = 500; !signal.aborted; pause = Math.min(pause * 2, 10_000)) {
        try {
            await listen(signal);
            pause = 500;
        } catch {
            // `readMesh` reports the error.
        }
        if (!signal.aborted) await new Promise(done => setTimeout(done, pause));
    }
}

function resume() {
    listening?.abort();
    clearTimeout(timer);
    if (!isActive()) return;
    listening = new AbortController();
    readMesh();
    keepListening(listening.signal);
}

async function begin() {
    resume();
    if (!hasToken()) {
        Object.assign(known, { mesh: null, findings: null, requests: [], sent: [], events: [], isLive: false });
        healthReadAt = 0;
        known.loads.clear();
        last = "0";
        return changed();
    }
    try {
        for (const receipt of (await read("/mesh/receipts?limit=30")).receipts.reverse()) note(receipt);
        changed();
    } catch {
        // `readMesh` reports the error.
    }
}

export function start() {
    onToken(begin);
    document.addEventListener("visibilitychange", resume);
    begin();
}
