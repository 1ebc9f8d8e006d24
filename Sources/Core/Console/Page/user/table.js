// A table on its way to being a batch: its upload, its first rows, and a trial.

import { hasEnded } from "../batch.js";
import { call, read, upload } from "../node.js";
import { reload } from "../router.js";
import { notifyWatchers } from "../watch.js";
import { labelHeaders } from "./labels.js";
import { session } from "./session.js";
import { onOtherUser, recall, remember } from "./work.js";
import { isZip, openWorkbook } from "./workbook/open.js";

/**
 * @typedef {import("../batch.js").Batch} Batch
 * @typedef {{ model: string, prompt: string, system: string, parameters: object }} Task
 * @typedef {import("./reading.js").Layout} Layout
 * @typedef {import("./reading.js").Reading & { row_count: number, columns: { name: string, bytes: number }[], rows: string[][] }} Preview
 * @typedef {{ header: string[], names: string[], prompt_columns: number[], new_header: string[],
 *     rows: { cells: string[], new_cells: string[] }[] }} Results
 * @typedef {{ batch: Batch, task: Task, numbers: number[], results?: Results }} Trial
 */

/**
 * @typedef {object} Table
 * @property {string} name
 * @property {AbortController} controller
 * @property {Layout} layout what the user or the workbook says of it
 * @property {import("./workbook/open.js").Sheet[]} [sheets]
 * @property {number} [sheet] the index of the chosen one
 * @property {string} [cellTypes] which cells of that sheet are numbers and dates
 * @property {string} [fileId]
 * @property {Preview | null} [preview]
 * @property {Trial | null} [trial]
 * @property {Set<number>} [tried] the numbers of the rows that trials have shown
 * @property {string} [batchId] the earlier batch that has its rows, in place of a file
 * @property {string | null} [activity] what the page does with it now
 * @property {number | null} [share] how much is read or uploaded
 * @property {import("../node.js").Problem | null} [problem]
 */

export const TRIAL_ROWS = 5;
/** The size of a stored table is estimated from this many rows. */
const SAMPLE_ROWS = 100;
const POLL_MILLISECONDS = 500;
/** What a closed tab leaves at the node is deleted after this long. */
const UPLOAD_SECONDS = 86_400;
const TRIAL_SECONDS = 3600;

/**
 * The open table.
 * @type {Table | null}
 */
export let draft = null;
/**
 * The fields of the form, as typed. They stay for the next table.
 * @type {Record<string, string> | undefined}
 */
let answers;

/** @returns {Record<string, string>} */
export const formValues = () => answers ??= recall("table") ?? {};

/** @param {Record<string, string>} values */
export function setFormValues(values) {
    answers = { ...formValues(), ...values };
    remember("table", answers);
    notifyWatchers();
}

/** @param {string} path */
const remove = path => call(path, { method: "DELETE" }).catch(() => {});

export function closeTable() {
    draft?.controller.abort();
    if (draft?.fileId) remove(`/v1/files/${draft.fileId}`);
    draft = null;
    notifyWatchers();
}

onOtherUser(() => {
    draft?.controller.abort();
    draft = null;
    answers = undefined;
});

/**
 * Runs one step for the open table, and shows what it does and why it fails.
 * @param {string} activity
 * @param {(table: Table) => Promise<unknown>} work
 */
async function step(activity, work) {
    const table = draft;
    if (!table || table.activity) return;
    Object.assign(table, { activity, problem: null, share: null });
    notifyWatchers();
    try {
        await work(table);
    } catch (error) {
        const problem = /** @type {import("../node.js").Problem} */ (error);
        if (problem.name !== "AbortError" && problem.status !== 401) table.problem = problem;
    }
    table.activity = null;
    notifyWatchers();
}

/** @param {Table} table */
async function readPreview(table) {
    table.preview = null;
    table.trial = null;
    table.preview = await read("/v1/tables/preview", { method: "POST", body: { input_file_id: table.fileId, table: table.layout } });
}

/**
 * @param {Table} table
 * @param {Blob} content
 * @param {string} name
 */
async function send(table, content, name) {
    const form = new FormData();
    form.append("purpose", "user_data");
    form.append("expires_after[anchor]", "created_at");
    form.append("expires_after[seconds]", String(UPLOAD_SECONDS));
    form.append("file", content, name);
    table.controller.signal.throwIfAborted();
    table.fileId = (await upload("/v1/files", form, labelHeaders(), table.controller.signal, (/** @type {number} */ share) => {
        table.share = share;
        notifyWatchers();
    })).id;
    await readPreview(table);
}

/**
 * @param {Table} table
 * @param {number} index
 */
async function sendSheet(table, index) {
    const sheet = table.sheets?.[index];
    if (!sheet) return;
    if (table.fileId) remove(`/v1/files/${table.fileId}`);
    Object.assign(table, { sheet: index, preview: null, fileId: undefined });
    const csv = await sheet.toCSV({
        maxRows: session.site?.maxTableRows ?? Infinity, signal: table.controller.signal,
        onProgress(share) {
            table.share = share;
            notifyWatchers();
        },
    });
    if (!csv) return;
    const { blob, format, cellTypes } = csv;
    Object.assign(table, { cellTypes, activity: "Uploading" });
    table.layout = { format };
    await send(table, blob, "sheet.csv");
}

/** @param {File} file */
export function openTable(file) {
    closeTable();
    draft = { name: file.name, layout: {}, controller: new AbortController() };
    return step("Reading", async table => {
        if (!await isZip(file)) return send(table, file, file.name);
        table.sheets = await openWorkbook(file);
        if (table.sheets.length === 1) await sendSheet(table, 0);
    });
}

/** @param {number} index */
export const chooseSheet = index => step("Reading", table => sendSheet(table, index));

/** @param {Layout} change */
export const changeLayout = change => step("Reading", table => {
    table.layout = { ...table.layout, ...change };
    return readPreview(table);
});

/**
 * @param {Table} table
 * @param {object} task
 * @param {object} fields
 * @returns {Promise<Batch>}
 */
const createBatch = (table, task, fields) => read("/v1/batches", {
    method: "POST", headers: labelHeaders(),
    body: {
        input_file_id: table.batchId ?? table.fileId, endpoint: "/v1/chat/completions", ...fields,
        table: {
            ...task, ...table.layout, format: table.preview?.format, header_row: table.preview?.header_row,
            from_workbook: table.sheets !== undefined, cell_types: table.cellTypes,
        },
    },
});

/** @param {Batch} batch */
export const isTrial = batch => batch.metadata?.trial === "true";

/**
 * @param {string} id
 * @param {number} rows
 * @returns {Promise<Results>}
 */
export const readResults = (id, rows) => read(`/v1/batches/${id}/table?preview=${rows}`);

/** @param {Batch} batch */
export const stopTrial = batch => call(`/v1/batches/${batch.id}/cancel`, { method: "POST" }).catch(() => {});

/**
 * Opens the table of an earlier batch for a new question.
 * @param {string} batchId
 * @param {string} name
 * @param {number} rowCount
 */
export function reopenTable(batchId, name, rowCount) {
    closeTable();
    draft = { name, batchId, layout: {}, controller: new AbortController() };
    return step("Reading", async table => {
        const results = await readResults(batchId, SAMPLE_ROWS);
        const rows = results.rows.map(row => row.cells);
        const columns = results.names.map((heading, index) =>
            ({ name: heading, bytes: new Blob(rows.map(cells => cells[index])).size / rows.length * rowCount }));
        table.preview = /** @type {Preview} */ ({ row_count: rowCount, columns, rows: rows.slice(0, TRIAL_ROWS) });
    });
}

/**
 * The rows of the last trial, so that two prompts can be compared. At first, the first rows.
 * @param {Table} table
 */
export const trialNumbers = ({ trial, preview }) =>
    trial?.numbers ?? Array.from({ length: Math.min(TRIAL_ROWS, preview?.row_count ?? 0) }, (_, index) => index + 1);

/**
 * Rows that no trial has shown, while there are any.
 * @param {Table} table
 */
function randomNumbers({ preview, tried }) {
    const all = Array.from({ length: preview?.row_count ?? 0 }, (_, index) => index + 1);
    const untried = all.filter(number => !tried?.has(number));
    const pool = untried.length ? untried : all;
    const numbers = [];
    while (pool.length && numbers.length < TRIAL_ROWS) numbers.push(...pool.splice(Math.floor(Math.random() * pool.length), 1));
    return numbers.sort((a, b) => a - b);
}

/**
 * Runs some rows as a batch of their own, so that they get just what the others will.
 * @param {Task} task
 * @param {boolean} isRandom
 */
export const tryRows = (task, isRandom) => step("Trying", async table => {
    const numbers = isRandom ? randomNumbers(table) : trialNumbers(table);
    const batch = await createBatch(table, { ...task, row_numbers: numbers }, {
        completion_window: `${TRIAL_SECONDS}s`, output_expires_after: { anchor: "created_at", seconds: TRIAL_SECONDS },
        metadata: { trial: "true" },
    });
    /** @type {Trial} */
    const trial = { batch, task, numbers };
    table.tried = new Set([...table.tried ?? [], ...numbers]);
    table.trial = trial;
    const path = `/v1/batches/${batch.id}`;
    while (!hasEnded(trial.batch)) {
        notifyWatchers();
        await new Promise(resolve => setTimeout(resolve, POLL_MILLISECONDS));
        if (draft !== table) await stopTrial(batch);
        trial.batch = await read(path);
    }
    trial.results = await readResults(batch.id, TRIAL_ROWS);
    await remove(path);
    reload();
});

/**
 * @param {Task} task
 * @param {string} completionWindow
 * @param {(batch: Batch) => void} onCreated is called with the batch
 */
export const runTable = (task, completionWindow, onCreated) => step("Starting", async table => {
    const batch = await createBatch(table, task, { completion_window: completionWindow, metadata: { file: table.name } });
    if (draft === table) closeTable();
    onCreated(batch);
});
