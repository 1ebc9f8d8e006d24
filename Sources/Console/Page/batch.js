// A batch's state and progress.

import { h } from "./dom.js";
import { count, plural } from "./format.js";
import { state } from "./marks.js";
import { bar } from "./parts.js";

const STATES = { completed: "answered", failed: "failed", expired: "failed", cancelled: "stopped", cancelling: "stopped" };

export const batchState = batch => state(STATES[batch.status] ?? "starting", batch.status.replaceAll("_", " "));

export function batchProgress(batch) {
    const { lines = 0, done = 0, failed = 0 } = batch.mesh ?? {
        lines: batch.request_counts?.total, done: batch.request_counts?.completed, failed: batch.request_counts?.failed,
    };
    return h("span", { class: "busy" }, bar((done + failed) / lines),
        `${count(done)} of ${plural(lines, "line")}${failed ? `, ${count(failed)} failed` : ""}`);
}
