// The user's batches: new ones, their progress and their results.

import { batchProgress, batchState, hasEnded } from "../batch.js";
import { actionButton, post } from "../dialog.js";
import { h } from "../dom.js";
import { DASH, duration, relativeTime } from "../format.js";
import { call, read } from "../node.js";
import { errorMessage, field, section, table } from "../parts.js";
import { reload } from "../router.js";
import { download, snippet } from "../snippet.js";
import { notifyWatchers } from "../watch.js";
import { readModels, sortByState } from "./catalog.js";
import { labelForm, readProjects } from "./labels.js";
import { resultTable, tableForm } from "./table-form.js";
import { draft, isTrial, readResults } from "./table.js";
import { announceBatch, dropZone, uploadStatus } from "./uploads.js";
import { onOtherUser } from "./work.js";
import { fetchWorkbook } from "./workbook/write.js";

const ACTIVE = ["validating", "in_progress"];
const PREVIEW_ROWS = 10;

/** The download in progress or its error: `{ path, percent, problem }`. */
let fetched = {};
/** The ID of the batch whose first results are shown. */
let shownId;

onOtherUser(() => {
    fetched = {};
    shownId = undefined;
});

const exampleLine = models => `${JSON.stringify({
    custom_id: "1", method: "POST", url: "/v1/chat/completions",
    body: { model: sortByState(models)[0]?.id ?? "MODEL", messages: [{ role: "user", content: "Hello." }] },
})}\n`;

async function fetchFile(path, name, load = async () => (await call(path)).blob()) {
    if (fetched.path === path) return;
    fetched = { path };
    notifyWatchers();
    try {
        download(name, await load());
        fetched = {};
    } catch (problem) {
        fetched = { problem: problem instanceof TypeError ? new Error("The download broke off. Try again.") : problem };
    }
    notifyWatchers();
}

function show(id) {
    shownId = id;
    reload();
}

function showNew(batch) {
    shownId = batch.id;
    announceBatch(batch);
}

const nameOf = batch => batch.metadata?.file ?? batch.id;

const downloadButton = (batch, path, text, ending, load) => h("button", {
    type: "button", onclick: () => fetchFile(path, `${nameOf(batch).replace(/\.\w+$/, "")}-${ending}`, load),
}, fetched.path === path ? `Downloading ${fetched.percent ? `${fetched.percent} %` : "…"}` : text);

const workbookButton = (batch, text) => downloadButton(batch, batch.id, text, "answers.xlsx",
    () => fetchWorkbook(batch.id, batch.mesh.table.rows, share => {
        fetched.percent = Math.floor(share * 100);
        notifyWatchers();
    }));

function tableDownloads(batch) {
    const { format, from_workbook: isFromWorkbook } = batch.mesh.table;
    const text = hasEnded(batch) ? "Download" : "Download so far";
    const ending = format === "tab" ? "answers.tsv" : "answers.csv";
    return [
        isFromWorkbook && workbookButton(batch, text),
        downloadButton(batch, `/v1/batches/${batch.id}/table`, isFromWorkbook ? "As CSV" : text, ending),
    ];
}

const fileButtons = batch => [[batch.output_file_id, "Results"], [batch.error_file_id, "Errors"]].map(([id, text]) =>
    id && downloadButton(batch, `/v1/files/${id}/content`, text, `${text.toLowerCase()}.jsonl`));

const retryButton = batch => actionButton("Run failed rows again", {
    title: "Run the failed rows again?", action: "Run them", text: "A new batch keeps the other answers, so its table is complete.",
    fields: field("Most tokens an answer, if answers were cut (empty: as before)", "limit", { type: "number", min: 1 }),
    async perform({ limit }) {
        const response = await post(`/v1/batches/${batch.id}/retry`, limit ? { parameters: { max_tokens: Number(limit) } } : {});
        shownId = (await response.json()).id;
    },
});

const tableButtons = batch => [
    tableDownloads(batch),
    shownId !== batch.id && h("button", { type: "button", onclick: () => show(batch.id) }, "Preview"),
    hasEnded(batch) && batch.request_counts.completed < batch.request_counts.total && retryButton(batch),
];

const actions = batch => h("div", { class: "buttons" }, batch.mesh.table ? tableButtons(batch) : fileButtons(batch),
    ACTIVE.includes(batch.status) && actionButton("Cancel", {
        title: "Cancel this batch?", action: "Cancel the batch", text: "The lines that are finished keep their results.",
        perform: async () => void await post(`/v1/batches/${batch.id}/cancel`),
    }),
    hasEnded(batch) && actionButton("Delete", {
        title: `Delete ${nameOf(batch)}?`, action: "Delete the batch", text: "Its results are deleted from the node.",
        perform: async () => void await call(`/v1/batches/${batch.id}`, { method: "DELETE" }),
    }));

const list = batches => section("Your batches", table("Your batches, the latest first", [
    { title: "Batch", cell: batch => [batch.metadata?.file ?? h("code", {}, batch.id), h("span", { class: "detail" }, batch.model)] },
    { title: "State", cell: batchState },
    { title: "Progress", cell: batchProgress },
    { title: "Time left", cell: batch => batch.mesh.etaSeconds ? duration(batch.mesh.etaSeconds) : DASH },
    { title: "Created", cell: batch => relativeTime(new Date(batch.created_at * 1000).toISOString()) },
    { title: "", cell: actions },
], batches, { key: batch => batch.id, isStacked: true, empty: "You have no batches." }));

const preview = ({ batch, results, problem }) =>
    section(`First rows of ${nameOf(batch)}`, problem ? errorMessage(problem) : resultTable(results));

export const batches = {
    title: "Batches",
    every: data => data?.batches.some(batch => !hasEnded(batch)) ? 2 : 15,
    async load() {
        const [{ data }, models, projects, { quotas }] = await Promise.all([
            read("/v1/batches?limit=100"), readModels(), readProjects(), read("/v1/quotas"),
        ]);
        const batch = data.find(entry => entry.id === shownId);
        const shown = batch && await readResults(batch.id, PREVIEW_ROWS)
            .then(results => ({ batch, results }), problem => ({ batch, problem }));
        return { batches: data.filter(entry => !isTrial(entry)), models, projects, quotas, shown };
    },
    view: data => [
        h("h1", { tabindex: -1 }, "Batches"),
        data && [
            h("p", { class: "lead" }, "Drop a table (.xlsx or CSV) or a text with one prompt a line, and get it back with an answer "
                + "in each row. A batch runs when there is room, so it can take hours."),
            h("details", {}, h("summary", {}, "For programmers: a file with one request a line"),
                snippet(exampleLine(data.models), "A line of a batch")),
            labelForm(data.models, data.projects),
            dropZone(),
            h("div", {}, uploadStatus(data.batches), fetched.problem && errorMessage(fetched.problem)),
            h("div", {}, draft && tableForm(draft, data, showNew)),
            list(data.batches),
            data.shown && preview(data.shown),
        ],
    ],
};
