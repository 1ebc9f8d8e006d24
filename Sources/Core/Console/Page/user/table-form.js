// What the user sees of an open table: its first rows, the prompt, a trial and the cost.

import { batchProgress, batchState } from "../batch.js";
import { supportsChat } from "../chat.js";
import { h } from "../dom.js";
import { compact, count, plural } from "../format.js";
import { bar, errorMessage, field, selectField } from "../parts.js";
import { answerTable } from "./answers.js";
import { simulationNotice, sortByState } from "./catalog.js";
import { columnButtons, filterFields, mainColumn, namesIn } from "./columns.js";
import { destination } from "./labels.js";
import { encodingQuestion, howItWasRead } from "./reading.js";
import {
    TRIAL_ROWS, addFiles, chooseSheet, closeTable, formValues, planRows, removePart, runTable, setFormValues, stopTrial, trialNumbers,
    tryRows,
} from "./table.js";
import { sheetNotes } from "./workbook/notes.js";

/**
 * @typedef {import("./catalog.js").Model} Model
 * @typedef {import("./table.js").Table} Table
 * @typedef {import("./table.js").Preview} Preview
 * @typedef {{ unit: string, window: string, key: string | null, models: string[], limit: number, remaining: number }} Quota
 * @typedef {{ models: Model[], quotas: Quota[] }} Offer
 * @typedef {(batch: import("../batch.js").Batch) => void} OnCreated
 */

const ANSWER_KINDS = [["text", "free text"], ["choices", "one of several choices"], ["columns", "several values, each in a column"]];
/** @type {Record<string, string[] | undefined>} */
const NAME_FIELDS = { choices: ["Choices, with commas", "yes, no, unclear"], columns: ["Values, with commas", "dose, unit"] };
/**
 * `[field of a request, label, properties]`
 * @type {[string, string, object][]}
 */
const NUMBER_FIELDS = [
    ["max_tokens", "Most tokens an answer", { min: 1 }], ["temperature", "Temperature", { min: 0, max: 2, step: "any" }],
    ["top_p", "Top p", { min: 0, max: 1, step: "any" }], ["seed", "Seed", { min: 0 }],
];
const MAX_COLUMNS_SHOWN = 200;
const BYTES_PER_TOKEN = 4;
/** What a chat template adds to a prompt, roughly. */
const TEMPLATE_TOKENS = 30;
/** The share of a limit that batches leave for the user's other requests. */
const RESERVED_SHARE = 0.25;

/**
 * Earlier answers stand first.
 * @param {Preview} preview
 */
function firstRows({ columns, rows }) {
    const indices = [...columns.keys()];
    const shown = [...new Set([...indices.filter(index => columns[index].choices), ...indices])].slice(0, MAX_COLUMNS_SHOWN);
    return h("div", { class: "scroll", tabindex: 0 }, h("table", { class: "cells" }, h("caption", { class: "unseen" }, "The first rows"),
        h("thead", {}, h("tr", {}, shown.map(index => h("th", { scope: "col" }, columns[index].name)))),
        h("tbody", {}, rows.map(cells => h("tr", {}, shown.map(index => h("td", {}, h("div", { dir: "auto" }, cells[index]))))))));
}

/**
 * @param {import("./table.js").Part} part
 * @param {boolean} isBusy
 */
function sheetField(part, isBusy) {
    const { sheets, sheet } = part;
    /** @param {{ target: HTMLInputElement }} event */
    const onchange = ({ target }) => chooseSheet(part, Number(target.value));
    const sheetOptions = [...sheet === undefined ? [["", "choose one"]] : [], ...sheets?.map(({ name }, index) => [index, name]) ?? []];
    return h("fieldset", { class: "filter", disabled: isBusy, onchange },
        sheets && sheets.length > 1 && selectField("Which sheet?", "sheet", sheetOptions, sheet ?? ""));
}

/** @param {Table} table */
const partList = ({ parts, activity }) => h("div", { class: "parts" }, parts.map(part => h("div", { class: "part" },
    parts.length > 1 && h("p", {}, h("bdi", {}, part.file.name), " ", h("button", {
        type: "button", class: "quiet", disabled: Boolean(activity), "aria-label": `Remove ${part.file.name}`,
        onclick: () => removePart(part),
    }, "Remove")),
    sheetField(part, Boolean(activity)),
    sheetNotes(part, Boolean(activity), index => chooseSheet(part, index)))));

/** @param {boolean} isBusy */
function addFilesButton(isBusy) {
    /** @param {{ target: HTMLInputElement }} event */
    const onchange = ({ target }) => {
        addFiles([...target.files ?? []]);
        target.value = "";
    };
    return h("label", { class: "add" }, "Add further parts",
        h("input", { type: "file", class: "unseen", multiple: true, disabled: isBusy, onchange }));
}

/**
 * @param {Model} model
 * @param {Table} table
 */
function taskOf(model, { where }) {
    const values = formValues();
    const numbers = NUMBER_FIELDS.filter(([name]) => values[name]).map(([name]) => [name, Number(values[name])]);
    const names = NAME_FIELDS[values.kind] && { [values.kind]: namesIn(values[values.kind] ?? "") };
    const prompts = { prompt: values.prompt ?? "", system: values.system ?? "" };
    return { model: model.id, ...prompts, parameters: Object.fromEntries(numbers), ...names, where };
}

/**
 * Fills the form with what an earlier batch asked.
 * @param {Pick<import("./answers.js").Summary, "model" | "prompt" | "system" | "choices" | "columns" | "parameters">} summary
 */
export function fillForm({ model, prompt, system, choices, columns, parameters }) {
    const kind = columns.length ? "columns" : choices.length ? "choices" : "text";
    setFormValues({
        model, prompt: prompt ?? "", system: system ?? "", kind, choices: choices.join(", "), columns: columns.join(", "),
        ...Object.fromEntries(NUMBER_FIELDS.map(([name]) => [name, String(parameters[name] ?? "")])),
    });
}

/**
 * `{ input, output }` of the rows that are asked. The output is known only after a trial of the same task.
 * @param {import("./table.js").Task} task
 * @param {Preview} preview
 * @param {Table["trial"]} trial
 * @param {number} rowCount how many rows are asked
 */
function estimateTokens(task, { columns, row_count: allRows }, trial, rowCount) {
    const text = `${task.system}${task.prompt || `{${columns[0].name}}`}`;
    /** @param {string} name */
    const mentions = name => text.toLowerCase().split(`{${name.toLowerCase()}}`).length - 1;
    const share = task.where ? rowCount / allRows : 1;
    const cellBytes = share * columns.reduce((sum, { name, bytes }) => sum + bytes * mentions(name), 0);
    const input = cellBytes / BYTES_PER_TOKEN + rowCount * (new Blob([text]).size / BYTES_PER_TOKEN + TEMPLATE_TOKENS);
    const tried = trial?.results && JSON.stringify(trial.task) === JSON.stringify(task) ? trial.batch : null;
    const output = tried?.usage.output_tokens ? Math.round(tried.usage.output_tokens / tried.mesh.lines * rowCount) : null;
    return { input: Math.round(input), output };
}

/**
 * The daily or monthly limit of tokens that leaves batches the least, with that amount as `usable`.
 * @param {Quota[]} quotas
 * @param {Model} model
 */
function tightestQuota(quotas, model) {
    /** @param {Quota} quota */
    const applies = quota => quota.unit === "tokens" && quota.window !== "minute" && !quota.key
        && (!quota.models.length || quota.models.includes(model.id));
    return quotas.filter(applies).map(quota => ({ ...quota, usable: quota.remaining - RESERVED_SHARE * quota.limit }))
        .sort((a, b) => a.usable - b.usable)[0];
}

/**
 * @param {{ input: number, output: number | null }} tokens
 * @param {Quota | undefined} quota
 * @param {boolean} isOver
 */
function cost({ input, output }, quota, isOver) {
    const amount = output === null ? `About ${compact(input)} tokens for the prompts. Try some rows to learn what the answers add.`
        : `About ${compact(input + output)} tokens: ${compact(input)} for the prompts, and ${compact(output)} for the answers.`;
    return h("p", { class: isOver ? "notice" : "muted" }, amount,
        quota ? ` You have ${compact(quota.remaining)} of ${compact(quota.limit)} left ${quota.window === "day" ? "today" : "this month"}.`
            : " This node sets you no daily limit.",
        isOver && " A batch leaves a quarter of that limit free, so this one will pause until it renews. It can go on for a week.");
}

/** @param {import("./table.js").Plan | undefined} plan */
const planNotes = plan => h("div", { class: plan?.empty_cells.some(cells => cells.rows > 0) ? "plan notice" : "plan", role: "status" },
    plan?.notes.map(note => h("p", { dir: "auto" }, note)));

/** @type {(asked: number, all: number) => string} */
const runLabel = (asked, all) => asked === all ? `Run all ${count(all)}` : `Run ${count(asked)} of ${count(all)}`;

/**
 * @param {string} label
 * @param {string} name
 * @param {object} properties
 */
function textArea(label, name, properties) {
    const value = formValues()[name] ?? "";
    return h("label", {}, label, h("textarea", { name, value, dir: "auto", ...properties }, value));
}

/**
 * @param {import("./table.js").Trial} trial
 * @param {boolean} isRunning
 */
function trialResults({ batch, numbers, results }, isRunning) {
    if (results && batch.status !== "failed") return answerTable(results, numbers);
    return h("p", { class: "busy" }, batchProgress(batch), h("span", {}, batchState(batch)),
        isRunning && h("button", { type: "button", onclick: () => stopTrial(batch) }, "Stop"));
}

/**
 * @param {Table} table
 * @param {Preview} preview
 * @param {Offer} offer
 * @param {OnCreated} onCreated
 */
function promptForm(table, preview, { models, quotas }, onCreated) {
    const { activity, trial } = table;
    const offered = sortByState(models.filter(supportsChat));
    if (!offered.length) return h("p", { class: "notice" }, "No model that can chat is open to you.");
    const values = formValues();
    const model = offered.find(entry => entry.id === values.model) ?? offered[0];
    const task = taskOf(model, table);
    const { plan, isDone: isCounted } = planRows(table, task);
    const askedRows = plan?.asked ?? preview.row_count;
    const tokens = estimateTokens(task, preview, trial, askedRows);
    const quota = tightestQuota(quotas, model);
    const isOver = quota !== undefined && tokens.input + (tokens.output ?? 0) > quota.usable;
    const [namesLabel, namesExample] = NAME_FIELDS[values.kind] ?? [];
    /** @param {SubmitEvent} event */
    const onsubmit = event => {
        event.preventDefault();
        const rows = event.submitter?.getAttribute("value");
        if (rows === "all") runTable(taskOf(model, table), isOver ? "7d" : "24h", onCreated);
        else tryRows(taskOf(model, table), rows === "random");
    };
    /** @param {{ target: HTMLInputElement }} event */
    const onEdit = ({ target }) => setFormValues({ model: model.id, [target.name]: target.value });
    return h("form", { class: "ask", "data-key": "ask", onsubmit, oninput: onEdit, onchange: onEdit },
        columnButtons(preview),
        textArea("Prompt for each row", "prompt", {
            rows: 4, required: preview.columns.length > 1,
            placeholder: preview.columns.length > 1 ? `Summarize in one sentence: {${mainColumn(preview).name}}`
                : "Empty: each row is its own prompt",
        }),
        filterFields(table, preview),
        h("div", { class: "filter" },
            selectField("Model", "model", offered.map(entry => [entry.id, `${entry.id} (${entry.state})`]), model.id),
            selectField("The answer is", "kind", ANSWER_KINDS, values.kind ?? "text"),
            namesLabel && h("div", { class: "long", "data-key": values.kind },
                field(namesLabel, values.kind, { required: true, placeholder: namesExample, value: values[values.kind] ?? "" }))),
        h("details", {}, h("summary", {}, "System prompt and sampling"), textArea("System prompt", "system", { rows: 2 }),
            h("div", { class: "filter" }, NUMBER_FIELDS.map(([name, label, properties]) =>
                field(label, name, { type: "number", value: values[name] ?? "", ...properties })))),
        h("p", { class: "muted", dir: "auto", hidden: !model.description }, model.description),
        planNotes(plan),
        destination(model),
        cost(tokens, quota, isOver),
        h("p", { class: "buttons" },
            h("button", { disabled: Boolean(activity) }, `Try ${plural(trialNumbers(table).length, "row")}`),
            preview.row_count > TRIAL_ROWS && h("button", { value: "random", disabled: Boolean(activity) }, "Try random rows"),
            h("button", { class: "strong", value: "all", disabled: Boolean(activity) },
                task.where && !plan ? "Run" : runLabel(askedRows, preview.row_count)),
            !isCounted && h("span", { class: "muted" }, "Counting …")));
}

/**
 * @param {Table} table
 * @param {Offer} offer
 * @param {OnCreated} onCreated is called with the batch, when the table is run
 */
export function tableForm(table, offer, onCreated) {
    const { name, preview, activity, share, problem, trial } = table;
    const isReady = preview && !preview.questions?.length;
    return h("section", { class: isReady ? "draft ready" : "draft" },
        h("div", { class: "title" }, h("h2", {}, name), h("span", { class: "muted" }, isReady && plural(preview.row_count, "row")),
            h("span", { class: "tools" }, !table.batchId && addFilesButton(Boolean(activity)),
                h("button", { type: "button", class: "quiet", onclick: closeTable }, "Close this table"))),
        h("div", { class: "file" },
            partList(table),
            howItWasRead(table),
            h("div", {}, preview && firstRows(preview))),
        h("div", { class: "question" },
            isReady && promptForm(table, preview, offer, onCreated),
            h("div", { "data-key": "status" },
                activity && activity !== "Trying"
                    && h("p", { class: "busy", role: "status" }, share !== null && bar(share), `${activity} …`),
                problem && !encodingQuestion(table) && errorMessage(problem))),
        h("div", { class: "trial" }, isReady && trial
            && [h("h3", {}, "Trial"), simulationNotice(offer.models, trial.task.model), trialResults(trial, Boolean(activity))]));
}
