// A table on its way to being a batch: its files, its first rows, and a trial.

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
 * @typedef {{ column: string, values: string[] }} RowFilter
 * @typedef {{ model: string, prompt: string, system: string, parameters: object, where?: RowFilter }} Task
 * @typedef {import("./reading.js").Layout} Layout
 * @typedef {{ name: string, bytes: number, empty: number, label?: string, choices?: string[] }} Column Only earlier answers have choices.
 * @typedef {import("./reading.js").Reading & { row_count: number, columns: Column[], rows: string[][] }} Preview
 * @typedef {{ asked: number, first_rows: number[], random_rows: number[], notes: string[], not_asked: number,
 *     empty_cells: { column: string, rows: number }[] }} Plan which rows a prompt would ask
 * @typedef {{ key: string, done: Promise<void>, isDone?: boolean, plan?: Plan }} Planning
 * @typedef {{ header: string[], names: string[], prompt_columns: number[], own_columns: number, new_header: string[], has_more: boolean,
 *     rows: { number: number, cells: string[], new_cells: string[] }[] }} Results
 * @typedef {{ batch: Batch, task: Task, numbers: number[], results?: Results }} Trial
 */

/**
 * @typedef {object} Part one of a table's files
 * @property {File} file
 * @property {import("./workbook/open.js").Sheet[]} [sheets]
 * @property {number} [sheet] the index of the chosen one
 * @property {string} [cellTypes] which cells of that sheet are numbers and dates
 * @property {string} [format] that of the text which the sheet has become
 * @property {string} [fileId]
 */

/**
 * @typedef {object} Table
 * @property {string} name
 * @property {AbortController} controller
 * @property {Layout} layout what the user says of it
 * @property {Part[]} parts
 * @property {string} [shownEncoding] the one that the user tries on a line in doubt
 * @property {Planning | null} [planning]
 * @property {RowFilter} [where]
 * @property {Preview | null} [preview]
 * @property {Trial | null} [trial]
 * @property {Set<number>} [tried] the numbers of the rows that trials have shown
 * @property {string} [batchId] the earlier batch that has its rows, in place of a file
 * @property {string | null} [activity] what the page does with it now
 * @property {number | null} [share] how much is read or uploaded
 * @property {import("../node.js").Problem | null} [problem]
 */

export const TRIAL_ROWS = 5;
/** As many as the node takes. */
const MAX_FILES = 100;
/** The node reads the whole table for a plan, so the page waits for a pause in typing. */
const PLAN_DELAY_MILLISECONDS = 250;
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
    for (const { fileId } of draft?.parts ?? []) if (fileId) remove(`/v1/files/${fileId}`);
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
    const focused = document.activeElement;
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
    // A control loses the focus while it is disabled.
    requestAnimationFrame(() => {
        if (focused instanceof HTMLElement && document.activeElement === document.body) focused.focus({ preventScroll: true });
    });
}

/**
 * The members of a request that name a table's files, and say how to read them.
 * @param {Table} table
 * @param {object} options further members of `table`
 */
function inputOf({ batchId, parts, layout, preview }, options) {
    if (batchId) return { input_file_id: batchId, table: options };
    const [first, ...more] = parts;
    const ofSheets = parts.every(part => part.format) && { format: first.format };
    // Otherwise a prompt's names could choose another layout than the one that the user sees.
    const asShown = preview && !more.length && { format: preview.format, header_row: preview.header_row };
    return {
        input_file_id: first.fileId,
        table: { repeated_headings: "skip", ...layout, ...ofSheets, ...asShown, more_file_ids: more.map(part => part.fileId), ...options },
    };
}

/** @param {Table} table */
const forgetPreview = table => Object.assign(table, { preview: null, trial: null, planning: null });

/** @param {Table} table */
async function readPreview(table) {
    forgetPreview(table);
    // A workbook may still wait for a choice.
    if (!table.parts.every(part => part.fileId)) return;
    table.preview = await read("/v1/tables/preview", { method: "POST", body: inputOf(table, {}) });
}

/**
 * @param {Table} table
 * @returns {(share: number) => void}
 */
const showShare = table => share => {
    table.share = share;
    notifyWatchers();
};

/**
 * @param {Table} table
 * @param {Part} part
 * @param {Blob} content
 */
async function send(table, part, content) {
    const form = new FormData();
    form.append("purpose", "user_data");
    form.append("expires_after[anchor]", "created_at");
    form.append("expires_after[seconds]", String(UPLOAD_SECONDS));
    form.append("file", content, part.file.name);
    table.controller.signal.throwIfAborted();
    part.fileId = (await upload("/v1/files", form, labelHeaders(), table.controller.signal, showShare(table))).id;
}

/**
 * @param {Table} table
 * @param {Part} part
 * @param {number} index
 */
async function sendSheet(table, part, index) {
    const sheet = part.sheets?.[index];
    if (!sheet) return;
    if (part.fileId) remove(`/v1/files/${part.fileId}`);
    Object.assign(part, { sheet: index, fileId: undefined });
    forgetPreview(table);
    const csv = await sheet.toCSV({
        maxRows: session.site?.maxTableRows ?? Infinity, signal: table.controller.signal, onProgress: showShare(table),
    });
    if (!csv) return;
    Object.assign(part, { cellTypes: csv.cellTypes, format: csv.format });
    Object.assign(table, { layout: {}, activity: "Uploading" });
    await send(table, part, csv.blob);
}

/**
 * @param {Table} table
 * @param {Part[]} parts
 */
function setParts(table, parts) {
    const [{ file }, ...more] = parts;
    Object.assign(table, { parts, name: more.length ? `${file.name} + ${more.length} more` : file.name });
    forgetPreview(table);
}

/**
 * Opens and uploads the files that are new.
 * @param {Table} table
 */
async function readParts(table) {
    for (const part of table.parts.filter(({ fileId, sheets }) => !fileId && !sheets)) {
        try {
            if (await isZip(part.file)) part.sheets = await openWorkbook(part.file);
            else await send(table, part, part.file);
            if (part.sheets?.length === 1) await sendSheet(table, part, 0);
        } catch (error) {
            const isNameUseful = table.parts.length > 1 && error instanceof Error && error.name !== "AbortError";
            throw isNameUseful ? new Error(`${part.file.name}: ${error.message}`) : error;
        }
    }
    await readPreview(table);
}

/**
 * Adds further parts of the same search to the open table.
 * @param {File[]} files
 */
export const addFiles = files => step("Reading", async table => {
    if (table.parts.length + files.length > MAX_FILES) throw new Error(`A table may have at most ${MAX_FILES} files. Choose fewer.`);
    // Databases number the parts of a search.
    const sorted = [...files].sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
    setParts(table, [...table.parts, ...sorted.map(file => ({ file }))]);
    await readParts(table);
});

/** @param {Part} part */
export const removePart = part => step("Reading", table => {
    if (part.fileId) remove(`/v1/files/${part.fileId}`);
    setParts(table, table.parts.filter(other => other !== part));
    return readParts(table);
});

/** @param {File[]} files */
export function openTable(files) {
    closeTable();
    draft = { name: files[0].name, parts: [], layout: {}, controller: new AbortController() };
    return addFiles(files);
}

/**
 * @param {Part} part
 * @param {number} index
 */
export const chooseSheet = (part, index) => step("Reading", async table => {
    await sendSheet(table, part, index);
    await readParts(table);
});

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
function createBatch(table, task, fields) {
    const { parts } = table;
    const ofWorkbooks = { from_workbook: parts.some(part => part.sheets), cell_types: parts.length === 1 ? parts[0].cellTypes : undefined };
    return read("/v1/batches", {
        method: "POST", headers: labelHeaders(),
        body: { ...inputOf(table, { ...task, ...ofWorkbooks }), endpoint: "/v1/chat/completions", ...fields },
    });
}

/** @param {Batch} batch */
export const isTrial = batch => batch.metadata?.trial === "true";

/**
 * @param {string} id
 * @param {number} rows
 * @param {string} group which rows
 * @param {number} skip how many of them are passed over
 * @returns {Promise<Results>}
 */
export const readResults = (id, rows, group = "all", skip = 0) =>
    read(`/v1/batches/${id}/table?preview=${rows}&rows=${encodeURIComponent(group)}&skip=${skip}`);

/** @param {Batch} batch */
export const stopTrial = batch => call(`/v1/batches/${batch.id}/cancel`, { method: "POST" }).catch(() => {});

/**
 * Opens the table of an earlier batch for a new question.
 * @param {string} batchId
 * @param {string} name
 */
export function reopenTable(batchId, name) {
    closeTable();
    draft = { name, batchId, parts: [], layout: {}, controller: new AbortController() };
    return step("Reading", readPreview);
}

/**
 * Tasks with the same key ask the same rows.
 * @param {Task} task
 */
const planKey = ({ prompt, system, where }) => JSON.stringify([`${prompt}\n${system}`.match(/\\?\{[^{}\n]*\}/g), prompt === "", where]);

/**
 * Has the node count the rows that a task would ask, unless it has done so. A task with a mistake gets no plan.
 * @param {Table} table
 * @param {Task} task
 * @returns {Planning}
 */
export function planRows(table, task) {
    const key = planKey(task);
    if (table.planning?.key === key) return table.planning;
    const { model, prompt, system, where } = task;
    const count = async () => {
        await new Promise(resolve => setTimeout(resolve, PLAN_DELAY_MILLISECONDS));
        if (table.planning !== planning || draft !== table) return;
        const body = inputOf(table, { model, prompt, system, where });
        planning.plan = (await read("/v1/tables/preview", { method: "POST", body }).catch(() => ({}))).plan;
        planning.isDone = true;
        notifyWatchers();
    };
    /** @type {Planning} */
    const planning = { key, done: count() };
    table.planning = planning;
    return planning;
}

/**
 * The rows of the last trial, so that two prompts can be compared. At first, the first rows that have something to ask.
 * @param {Table} table
 */
export function trialNumbers({ trial, preview, planning }) {
    if (trial && planKey(trial.task) === planning?.key) return trial.numbers;
    if (planning?.plan?.asked) return planning.plan.first_rows;
    return Array.from({ length: Math.min(TRIAL_ROWS, preview?.row_count ?? 0) }, (_, index) => index + 1);
}

/**
 * Rows that no trial has shown, while there are any.
 * @param {Table} table
 */
function randomNumbers(table) {
    const { planning, tried } = table;
    const all = planning?.plan?.asked ? planning.plan.random_rows : trialNumbers(table);
    const untried = all.filter(number => !tried?.has(number));
    const pool = untried.length ? untried : [...all];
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
    await planRows(table, task).done;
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
