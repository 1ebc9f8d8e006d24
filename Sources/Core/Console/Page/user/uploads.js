// The files that the user drops. The files of a table open for a prompt, and each file of requests becomes a batch.

import { hasEnded } from "../batch.js";
import { h } from "../dom.js";
import { call, read, upload } from "../node.js";
import { bar } from "../parts.js";
import { reload } from "../router.js";
import { notifyWatchers } from "../watch.js";
import { labelHeaders } from "./labels.js";
import { openTable } from "./table.js";
import { onOtherUser } from "./work.js";

/**
 * @typedef {import("../batch.js").Batch} Batch
 * @typedef {import("../node.js").Problem} Problem
 * @typedef {{ name: string, share?: number, controller?: AbortController, problem?: Problem, batchId?: string }} Submission It has a
 *     controller during its upload, and then a problem or a batch.
 */

const START_BYTES = 65_536;

/**
 * The files of the last drop.
 * @type {Submission[]}
 */
let submissions = [];
let isDraggedOver = false;

const isUploading = () => submissions.some(submission => submission.controller);

onOtherUser(() => {
    for (const submission of submissions) submission.controller?.abort();
    submissions = [];
});
addEventListener("beforeunload", event => isUploading() && event.preventDefault());

/**
 * Tells requests, also faulty ones, from JSON Lines that are a table.
 * @param {File} file
 */
async function hasRequests(file) {
    // Without its zero bytes and its byte order mark, UTF-16 has the same names. Only the node decodes the file.
    const start = (await file.slice(0, START_BYTES).text()).replace(/[\0\ufffd]/g, "").trimStart();
    if (!/^[[{]/.test(start)) return false;
    const signs = [/"custom_id"\s*:/, /"(body|params)"\s*:\s*\{/, /"url"\s*:\s*"\\?\/v1/, /"body"\s*:\s*\{\s*"(model|messages|input)"/];
    return signs.filter(sign => sign.test(start)).length > 1;
}

/**
 * @param {File} file
 * @param {Submission} submission
 */
async function submit(file, submission) {
    const form = new FormData();
    form.append("purpose", "batch");
    form.append("file", file);
    let stored;
    try {
        submission.controller?.signal.throwIfAborted();
        stored = await upload("/v1/files", form, labelHeaders(), submission.controller?.signal, (/** @type {number} */ share) => {
            submission.share = share;
            notifyWatchers();
        });
        const body = { input_file_id: stored.id, endpoint: stored.endpoint, completion_window: "24h", metadata: { file: file.name } };
        submission.batchId = (await read("/v1/batches", { method: "POST", headers: labelHeaders(), body })).id;
    } catch (error) {
        const problem = /** @type {Problem} */ (error);
        // The page has no list of files, so one without a batch would only use up the user's space.
        if (stored) call(`/v1/files/${stored.id}`, { method: "DELETE" }).catch(() => {});
        if (problem.name !== "AbortError") submission.problem = problem;
    }
    submission.controller = undefined;
    notifyWatchers();
    reload();
}

/** @param {File[]} files */
async function take(files) {
    submissions = submissions.filter(submission => submission.controller);
    const waiting = [];
    const tables = [];
    for (const file of files) {
        if (await hasRequests(file).catch(() => true)) {
            const submission = { name: file.name, share: 0, controller: new AbortController() };
            submissions.push(submission);
            waiting.push({ file, submission });
        } else {
            tables.push(file);
        }
    }
    if (tables.length) openTable(tables);
    notifyWatchers();
    for (const { file, submission } of waiting) await submit(file, submission);
}

/** @param {Batch} batch */
export function announceBatch(batch) {
    submissions = submissions.filter(submission => submission.controller);
    submissions.push({ name: batch.metadata?.file ?? batch.id, batchId: batch.id });
    reload();
}

/**
 * @param {string} name
 * @param {string[]} mistakes
 * @param {string | false} [advice]
 */
const refusal = (name, mistakes, advice) => h("div", { role: "alert" }, h("p", { class: "problem" }, `${name} was not accepted:`),
    h("ul", { class: "mistakes" }, mistakes.map(text => h("li", {}, text))), advice && h("p", {}, advice));

/**
 * @param {Submission} submission
 * @param {Batch[]} batches
 */
function status({ name, share = 0, controller, problem, batchId }, batches) {
    if (controller) {
        return h("p", { class: "busy" }, bar(share), `Uploading and checking ${name}: ${Math.floor(share * 100)} %`,
            h("button", { type: "button", onclick: () => controller.abort() }, "Stop"));
    }
    if (problem) {
        const advice = problem.code === "file_too_large" && "Split it into smaller files.";
        return refusal(name, problem.details?.mistakes ?? [problem.message], advice);
    }
    const batch = batches.find(entry => entry.id === batchId);
    if (batch?.status === "validating") return h("p", { role: "status" }, `Checking ${name} …`);
    if (batch?.status === "failed") return refusal(name, batch.errors?.data.map(error => error.message) ?? []);
    return batch && !hasEnded(batch) && h("p", { role: "status" }, `${name} was accepted. You can close this page: the batch goes on.`);
}

/** @param {Batch[]} batches */
export const uploadStatus = batches => submissions.map(submission => h("div", {}, status(submission, batches)));

/** @type {(isOver: boolean) => (event: DragEvent) => void} */
const onDrag = isOver => event => {
    event.preventDefault();
    isDraggedOver = isOver;
    notifyWatchers();
    if (event.type === "drop") take([...event.dataTransfer?.files ?? []]);
};

/** @param {{ target: HTMLInputElement }} event */
function onChoice({ target }) {
    take([...target.files ?? []]);
    // Otherwise the same file, once corrected, could not be chosen again.
    target.value = "";
}

/** @param {boolean} isSmall whether a table is open, and needs the room */
export const dropZone = isSmall => h("label", {
    class: `drop${isSmall ? " small" : ""}${isDraggedOver ? " over" : ""}`, "data-key": "drop",
    ondragover: onDrag(true), ondragleave: onDrag(false), ondrop: onDrag(false),
}, isSmall ? "Drop a file to replace this table, or" : "Drop a file here, or all parts of a search, or",
h("span", { class: isSmall ? "button" : "button strong" }, "Choose files"),
h("input", { type: "file", class: "unseen", multiple: true, onchange: onChoice }));
