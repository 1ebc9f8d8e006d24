// The page Tables: new batches, the list of all, and one batch with its results.

import { batchProgress, batchState, hasEnded } from "../batch.js";
import { actionButton, post } from "../dialog.js";
import { h } from "../dom.js";
import { DASH, duration, relativeTime } from "../format.js";
import { call, read } from "../node.js";
import { errorMessage, field, link, section, table } from "../parts.js";
import { download, snippet } from "../snippet.js";
import { notifyWatchers } from "../watch.js";
import { answerCounts, methodsText } from "./answers.js";
import { readModels, simulationNotice, sortByState } from "./catalog.js";
import { labelForm, readProjects } from "./labels.js";
import { readRowPage, rowsLink, rowsSection } from "./result-rows.js";
import { fillForm, tableForm } from "./table-form.js";
import { closeTable, draft, isTrial, openTable, reopenTable } from "./table.js";
import { announceBatch, dropZone, uploadStatus } from "./uploads.js";
import { onOtherUser } from "./work.js";
import { fetchWorkbook } from "./workbook/write.js";

const ACTIVE = ["validating", "in_progress"];
const EXAMPLE_TABLE = `title,abstract
Sleep and memory,We review 40 studies of sleep and memory.
A drug for migraine,212 patients were randomly given the drug or a placebo.
Night shifts,We followed 5000 nurses for ten years.
`;
/** Without choices, because some models lack structured output. */
const EXAMPLE_QUESTION = { prompt: "Name the kind of study in a few words: {abstract}", choices: [], columns: [], parameters: {} };

/** The download in progress or its error: `{ path, percent, problem }`. */
let fetched = {};
/** The summary that was read last, `{ key, summary, problem }`. The node reads the whole table to make one. */
let summarized = {};

onOtherUser(() => {
    fetched = {};
    summarized = {};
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

const batchLink = batch => `#/tables/${batch.id}`;

function showNew(batch) {
    announceBatch(batch);
    location.hash = batchLink(batch);
}

const nameOf = batch => batch.metadata?.file ?? batch.mesh.table?.file ?? batch.id;
/** Nothing for a table's first question. */
const questionNumber = batch => batch.mesh.table?.question > 1 ? batch.mesh.table.question : null;
const titleOf = batch => questionNumber(batch) ? `${nameOf(batch)}, question ${questionNumber(batch)}` : nameOf(batch);
const fileName = (batch, ending) =>
    [nameOf(batch).replace(/(\.\w+)?( \+ \d+ more)?$/, ""), questionNumber(batch), ending].filter(Boolean).join("-");

const downloadButton = (batch, path, text, ending, load) => h("button", {
    type: "button", onclick: () => fetchFile(path, fileName(batch, ending), load),
}, fetched.path === path ? `Downloading ${fetched.percent ? `${fetched.percent} %` : "…"}` : text);

const workbookButton = (batch, text) => downloadButton(batch, batch.id, text, "answers.xlsx",
    () => fetchWorkbook(batch.id, batch.mesh.table.rows, share => {
        fetched.percent = Math.floor(share * 100);
        notifyWatchers();
    }));

const tableDownloads = batch => [
    workbookButton(batch, hasEnded(batch) ? "Download workbook" : "Download so far"),
    downloadButton(batch, `/v1/batches/${batch.id}/table`, "As CSV", batch.mesh.table.format === "tab" ? "answers.tsv" : "answers.csv"),
];

const fileButtons = batch => [[batch.output_file_id, "Results"], [batch.error_file_id, "Errors"]].map(([id, text]) =>
    id && downloadButton(batch, `/v1/files/${id}/content`, text, `${text.toLowerCase()}.jsonl`));

const retryButton = batch => actionButton("Run failed rows again", {
    title: "Run the failed rows again?", action: "Run them", text: "A new batch keeps the other answers, so its table is complete.",
    fields: field("Most tokens an answer, if answers were cut (empty: as before)", "limit", { type: "number", min: 1 }),
    async perform({ limit }) {
        const response = await post(`/v1/batches/${batch.id}/retry`, limit ? { parameters: { max_tokens: Number(limit) } } : {});
        location.hash = batchLink(await response.json());
    },
});

const tableButtons = batch => [
    tableDownloads(batch),
    hasEnded(batch) && batch.request_counts.completed < batch.request_counts.total && retryButton(batch),
];

const actions = (batch, ...more) => h("div", { class: "buttons" }, batch.mesh.table ? tableButtons(batch) : fileButtons(batch), more,
    ACTIVE.includes(batch.status) && actionButton("Cancel", {
        title: "Cancel this batch?", action: "Cancel the batch", text: "The lines that are finished keep their results.",
        perform: async () => void await post(`/v1/batches/${batch.id}/cancel`),
    }),
    hasEnded(batch) && actionButton("Delete", {
        title: `Delete ${titleOf(batch)}?`, action: "Delete the batch", text: "Its results are deleted from the node.",
        async perform() {
            await call(`/v1/batches/${batch.id}`, { method: "DELETE" });
            if (draft?.batchId === batch.id) closeTable();
            location.hash = "#/tables";
        },
    }));

function nameCell(batch) {
    const name = nameOf(batch) === batch.id ? h("code", {}, batch.id) : titleOf(batch);
    return [batch.mesh.table ? link(batchLink(batch), name) : name,
        h("span", { class: "detail" }, [batch.model, batch.mesh.table?.prompt_start].filter(Boolean).join(": "))];
}

const list = batches => section("Your batches", table("Your batches, the latest first", [
    { title: "Batch", cell: nameCell },
    { title: "State", cell: batchState },
    { title: "Progress", cell: batchProgress },
    { title: "Time left", cell: batch => batch.mesh.etaSeconds ? duration(batch.mesh.etaSeconds) : DASH },
    { title: "Created", cell: batch => relativeTime(new Date(batch.created_at * 1000).toISOString()) },
    { title: "", cell: actions },
], batches, { key: batch => batch.id, isStacked: true, empty: "You have no batches." }));

/** Returns at once, so that a large table can be downloaded while its answers are counted. */
function requestSummary({ id, status }) {
    const key = `${id} ${status}`;
    if (summarized.key === key && !summarized.problem) return summarized;
    const entry = { key };
    summarized = entry;
    read(`/v1/batches/${id}/summary`).then(summary => ({ summary }), problem => ({ problem })).then(outcome => {
        Object.assign(entry, outcome);
        notifyWatchers();
    });
    return entry;
}

async function loadBatch(id, query) {
    const [batch, models] = await Promise.all([read(`/v1/batches/${encodeURIComponent(id)}`), readModels()]);
    try {
        return { batches: [batch], models, shown: await readRowPage(batch.id, query), asked: requestSummary(batch) };
    } catch (problem) {
        // A batch has no results in its first moment.
        return { batches: [batch], models, problem: batch.status !== "validating" && problem };
    }
}

async function loadList() {
    const [{ data }, models, projects, { quotas }] = await Promise.all([
        read("/v1/batches?limit=100"), readModels(), readProjects(), read("/v1/quotas"),
    ]);
    return { batches: data.filter(entry => !isTrial(entry)), models, projects, quotas };
}

function askAgain(batch, summary) {
    fillForm(summary);
    reopenTable(batch.id, nameOf(batch));
    location.hash = "#/tables";
}

function openExample() {
    fillForm(EXAMPLE_QUESTION);
    openTable([new File([EXAMPLE_TABLE], "example.csv")]);
}

const notices = shown => h("div", {}, uploadStatus(shown), fetched.problem && errorMessage(fetched.problem));

function outcome(batch, shown, { summary, problem }) {
    const { rows } = batch.mesh.table;
    const linkTo = group => ({ ...rowsLink(batch.id, group), "aria-current": group === shown.group && "true" });
    const waiting = section("What was asked", problem ? errorMessage(problem) : h("p", { class: "none" }, "Loading …"));
    return h("div", { class: "outcome" },
        h("div", {}, summary && answerCounts(summary, rows, linkTo)),
        rowsSection(batch.id, rows, shown, summary),
        h("div", {}, summary ? methodsText(summary, fileName(batch, "methods.txt")) : waiting));
}

const batchView = ({ batches: [batch], models, shown, asked, problem }) => [
    h("div", { class: "progress" }, h("span", {}, batchState(batch)), !(hasEnded(batch) && shown) && batchProgress(batch),
        batch.mesh.etaSeconds > 0 && `${duration(batch.mesh.etaSeconds)} left`),
    actions(batch, asked?.summary && h("button", { type: "button", onclick: () => askAgain(batch, asked.summary) }, "Ask a new question")),
    notices([batch]),
    simulationNotice(models, batch.model),
    problem ? errorMessage(problem) : shown && outcome(batch, shown, asked),
];

const listView = data => [
    h("p", { class: "lead", hidden: draft !== null }, "Ask a model the same question about each row of a spreadsheet, a literature search "
        + "or a list, and get the table back with the answers. It runs as a batch when there is room, so it can take hours."),
    h("div", { class: "choices" }, labelForm(data.models, data.projects), dropZone(draft !== null)),
    h("div", { hidden: draft !== null },
        h("p", { class: "formats" }, "Excel (.xlsx), CSV, RIS, PubMed, Web of Science, JSON Lines, or one prompt a line. ",
            h("button", { type: "button", onclick: openExample }, "Open an example")),
        h("details", {}, h("summary", {}, "For programmers: a file with one request a line"),
            snippet(exampleLine(data.models), "A line of a batch"))),
    notices(draft ? data.batches.filter(batch => !batch.mesh.table) : data.batches),
    h("div", {}, draft && tableForm(draft, data, showNew)),
    list(data.batches),
];

export const batches = {
    title: "Tables",
    every: data => data?.batches.some(batch => !hasEnded(batch)) ? 2 : 15,
    load: ({ name, query }) => name ? loadBatch(name, query) : loadList(),
    view: (data, { name }) => [
        h("h1", { tabindex: -1 }, name && data ? titleOf(data.batches[0]) : "Tables"),
        data && (name ? batchView(data) : listView(data)),
    ],
};
