// A batch's state and progress.

import { h } from "./dom.js";
import { count, plural } from "./format.js";
import { state } from "./marks.js";
import { bar } from "./parts.js";

/**
 * @typedef {object} Batch
 * @property {string} id
 * @property {string} status
 * @property {Record<string, string> | null} metadata
 * @property {{ data: { line: number | null, message: string }[] } | null} errors
 * @property {{ output_tokens: number }} usage
 * @property {{ lines: number, done: number, failed: number, waiting: { message: string } | null, failure?: string,
 *     table?: { rows: number } }} mesh
 */

const STATES = { completed: "answered", failed: "failed", expired: "failed", cancelled: "stopped", cancelling: "stopped" };

export const hasEnded = batch => ["completed", "failed", "expired", "cancelled"].includes(batch.status);

function mark({ status, mesh }) {
    if (status === "completed" && mesh.failed === mesh.lines) return state("failed", "all failed");
    if (status === "completed" && mesh.failed > 0) return state("suspect", "completed, with failures");
    return state(STATES[status] ?? "starting", status.replaceAll("_", " "));
}

/** The state, with the reasons why the batch waits or has failed. */
export function batchState(batch) {
    const { waiting, failure } = batch.mesh;
    const reasons = [
        waiting && `Waiting: ${waiting.message}`, failure && `First failure: ${failure}`,
        ...(batch.errors?.data ?? []).map(({ line, message }) => line ? `line ${line}: ${message}` : message),
    ];
    return [mark(batch), reasons.filter(Boolean).map(text => h("span", { class: "detail" }, text))];
}

/** @param {Batch} batch */
export function batchProgress({ mesh: { lines, done, failed, table } }) {
    const row = table && table.rows > lines ? "asked row" : "row";
    return h("span", { class: "busy" }, bar(done / lines),
        `${count(done)} of ${plural(lines, table ? row : "line")}${failed ? `, ${count(failed)} failed` : ""}`);
}
