// The user's batches: upload, progress and results.

import { batchProgress, batchState } from "../batch.js";
import { actionButton, post } from "../dialog.js";
import { h } from "../dom.js";
import { DASH, duration, relativeTime } from "../format.js";
import { call, onToken, read, upload } from "../node.js";
import { bar, errorMessage, section, table } from "../parts.js";
import { reload } from "../router.js";
import { notifyWatchers } from "../watch.js";
import { download, snippet } from "./snippet.js";

const EXAMPLE = '{"custom_id": "1", "method": "POST", "url": "/v1/chat/completions", '
    + '"body": {"model": "MODEL", "messages": [{"role": "user", "content": "Hello."}]}}\n';
const ACTIVE = ["validating", "in_progress"];
const ENDED = ["completed", "failed", "expired", "cancelled"];

/** The current or last upload: `{ name, share, abort }`, then `{ name, problem }` or `{ name, batch }`. */
let submission = {};
let isDraggedOver = false;
/** The download in progress or its error: `{ id, problem }`. */
let fetched = {};

onToken(() => {
    submission.abort?.();
    submission = {};
    fetched = {};
});
addEventListener("beforeunload", event => submission.abort && event.preventDefault());

/** The route of the first line, which all lines share. Reads no further, since the file may be large. */
async function endpointOf(file) {
    const reader = file.stream().pipeThrough(new TextDecoderStream()).getReader();
    let text = "";
    while (true) {
        const { value = "\n", done } = await reader.read();
        text = text ? text + value : value.trimStart();
        if (done || value.includes("\n") && text.includes("\n")) break;
    }
    reader.cancel();
    return JSON.parse(text.slice(0, text.indexOf("\n"))).url;
}

async function submit(file) {
    if (!file || submission.abort) return;
    const controller = new AbortController();
    const current = submission = { name: file.name, share: 0, abort: () => controller.abort() };
    notifyWatchers();
    const form = new FormData();
    form.append("purpose", "batch");
    form.append("file", file);
    let stored;
    let result;
    try {
        stored = await upload("/v1/files", form, controller.signal, share => {
            current.share = share;
            notifyWatchers();
        });
        const endpoint = await endpointOf(file);
        const body = { input_file_id: stored.id, endpoint, completion_window: "24h", metadata: { file: file.name } };
        result = { batch: await read("/v1/batches", { method: "POST", body }) };
    } catch (problem) {
        // The page has no list of files, so one without a batch would only use up the user's space.
        if (stored) call(`/v1/files/${stored.id}`, { method: "DELETE" }).catch(() => {});
        result = problem.name === "AbortError" ? {} : { problem };
    }
    if (submission === current) submission = { name: file.name, ...result };
    notifyWatchers();
    reload();
}

function submissionStatus() {
    const { name, share, abort, problem, batch } = submission;
    if (abort) {
        return h("p", { class: "busy" }, bar(share), `Uploading and checking ${name}: ${Math.floor(share * 100)} %`,
            h("button", { type: "button", onclick: abort }, "Stop"));
    }
    if (batch) return h("p", { role: "status" }, `${name} was accepted. You can close this page: the batch goes on.`);
    return problem && h("div", { role: "alert" }, h("p", { class: "problem" }, `${name} was not accepted:`),
        h("ul", { class: "mistakes" }, problem.message.split(/; (?=line \d+: |and \d+ lines more$)/).map(text => h("li", {}, text))),
        problem.status === 413 && h("p", {}, "Split it into smaller files."));
}

const onDrag = isOver => event => {
    event.preventDefault();
    isDraggedOver = isOver;
    notifyWatchers();
    if (event.type === "drop") submit(event.dataTransfer.files[0]);
};

const dropZone = () => h("div", {
    class: isDraggedOver ? "drop over" : "drop", "data-key": "drop",
    ondragover: onDrag(true), ondragleave: onDrag(false), ondrop: onDrag(false),
}, h("label", {}, "Drop a file here, or choose one", h("input", {
    type: "file", disabled: Boolean(submission.abort),
    onchange: event => {
        submit(event.target.files[0]);
        // Otherwise the same file, once corrected, could not be chosen again.
        event.target.value = "";
    },
})));

async function fetchFile(id, name) {
    fetched = { id };
    notifyWatchers();
    try {
        download(name, await (await call(`/v1/files/${id}/content`)).blob());
        fetched = {};
    } catch (problem) {
        fetched = { problem: problem instanceof TypeError ? new Error("The download broke off. Try again.") : problem };
    }
    notifyWatchers();
}

function actions(batch) {
    const stem = (batch.metadata?.file ?? batch.id).replace(/\.jsonl?$/, "");
    const fileButton = (id, text, kind) => id && h("button", { type: "button",
        onclick: () => fetchFile(id, `${stem}-${kind}.jsonl`) },
        fetched.id === id ? "Downloading …" : text);
    return h("div", { class: "buttons" }, fileButton(batch.output_file_id, "Results", "results"), fileButton(batch.error_file_id, "Errors", "errors"),
        ACTIVE.includes(batch.status) && actionButton("Cancel", {
            title: "Cancel this batch?", action: "Cancel the batch", text: "The lines that are finished keep their results.",
            async perform() {
                await post(`/v1/batches/${batch.id}/cancel`);
                await reload();
            },
        }));
}

const waitReason = batch => batch.mesh?.waiting && h("span", { class: "detail" }, `Waiting: ${batch.mesh.waiting.message}`);

const errors = batch => (batch.errors?.data ?? []).map(({ line, message }) =>
    h("span", { class: "detail" }, line ? `line ${line}: ${message}` : message));

export const batches = {
    title: "Batches",
    every: data => data?.some(batch => !ENDED.includes(batch.status)) ? 2 : 15,
    load: async () => (await read("/v1/batches?limit=100")).data,
    view: data => [
        h("h1", { tabindex: -1 }, "Batches"),
        data && [
            h("p", { class: "lead" }, "For many requests that can wait up to a day. Write one request per line, all for the same model."),
            h("details", {}, h("summary", {}, "What a line looks like"), snippet(EXAMPLE, "A line of a batch")),
            dropZone(),
            h("div", {}, submissionStatus(), fetched.problem && errorMessage(fetched.problem)),
            section("Your batches", table("Your batches, the latest first", [
                { title: "Batch", cell: batch =>
                    [batch.metadata?.file ?? h("code", {}, batch.id), h("span", { class: "detail" }, batch.model)] },
                { title: "State", cell: batch => [batchState(batch), waitReason(batch), errors(batch)] },
                { title: "Progress", cell: batchProgress },
                { title: "Time left", cell: batch => batch.mesh?.etaSeconds ? duration(batch.mesh.etaSeconds) : DASH },
                { title: "Created", cell: batch => relativeTime(new Date(batch.created_at * 1000).toISOString()) },
                { title: "", cell: actions },
            ], data, { key: batch => batch.id, isStacked: true, empty: "You have no batches." })),
        ],
    ],
};
