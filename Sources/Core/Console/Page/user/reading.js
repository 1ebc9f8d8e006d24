// How the node has read a file: what it took, what it left out, what it asks, and the fields that change it.

import { h } from "../dom.js";
import { field, selectField } from "../parts.js";
import { notifyWatchers } from "../watch.js";
import { changeLayout, closeTable } from "./table.js";

/**
 * @typedef {Record<string, string | number | null | undefined>} Layout the members of a request's `table` that say how to read its file
 * @typedef {{ field: string, text: string, required: boolean, choices: { value: string, text: string }[] }} Question
 * @typedef {{ format: string, encoding: string, quotes: string, header_row: number, data_row: number, notes: string[],
 *     questions: Question[] }} Reading
 */

const DETECT = ["", "detect"];
const SEPARATED_FORMATS = [
    ["comma", "commas"], ["semicolon", "semicolons"], ["tab", "tabs"], ["pipe", "vertical bars"], ["space", "spaces"],
    ["column", "one column"],
];
const OTHER_FORMATS = [
    ["lines", "one prompt a line"], ["ris", "RIS"], ["pubmed", "PubMed"], ["wos", "Web of Science"], ["jsonl", "JSON Lines"],
];
const ENCODINGS = [
    ["UTF-8"], ["UTF-16LE"], ["UTF-16BE"], ["Windows-1252", "Western"], ["Windows-1250", "Central European"],
    ["ISO-8859-2", "Central European"], ["Windows-1254", "Turkish"], ["Windows-1257", "Baltic"], ["Windows-1251", "Cyrillic"],
    ["Windows-1253", "Greek"], ["Windows-1255", "Hebrew"], ["Windows-1256", "Arabic"], ["MacRoman"], ["GBK", "Simplified Chinese"],
    ["Big5", "Traditional Chinese"], ["Shift_JIS", "Japanese"], ["EUC-KR", "Korean"],
].map(([name, script]) => [name, script ? `${name} (${script})` : name]);
const QUOTES = [["doubled", 'doubled: ""'], ["backslash", 'after a backslash: \\"'], ["text", "plain text"]];
const REPEATED_HEADINGS = [["skip", "the start of a further part"], ["data", "data"]];

/** @param {{ name: string, value: string }} answer */
function change({ name, value }) {
    // Rows that were chosen for another format or header no longer apply.
    const outdated = { format: { header_row: null, data_row: null }, header_row: { data_row: null } }[name];
    const typed = name.endsWith("_row") ? Number(value) : value;
    changeLayout({ ...outdated, [name]: value === "" ? null : typed });
}

/**
 * @param {string} name the question's field
 * @param {Question["choices"][number]} choice
 */
const choiceLine = (name, { value, text }) => h("p", {},
    h("button", { type: "button", onclick: () => change({ name, value }) }, name.endsWith("_row") ? `Row ${value}` : value),
    " ", h("bdi", {}, text));

/**
 * No choice may be right, so the file can be closed instead.
 * @param {Question} question
 */
function questionBox({ field: name, text, required, choices }) {
    const isYesOrNo = choices.length === 1;
    /** @param {string} label */
    const closeButton = label => h("button", { type: "button", class: isYesOrNo && required && "strong", onclick: closeTable }, label);
    const yesOrNo = () => h("p", { class: "buttons" }, closeButton("No, close this file"),
        h("button", { type: "button", onclick: () => change({ name, value: choices[0].value }) }, `Yes, read it as ${choices[0].text}`));
    return h("div", { class: "notice", role: "alert" }, h("p", {}, text),
        isYesOrNo ? yesOrNo() : [choices.map(choice => choiceLine(name, choice)), h("p", {}, closeButton("None: close the file"))]);
}

/**
 * The question of a node that has refused a file because of its encoding.
 * @param {import("./table.js").Table} table
 * @returns {Question | undefined}
 */
export const encodingQuestion = ({ problem }) => problem?.details?.question;

/**
 * One choice, beside the first line in doubt as that choice reads it.
 * @param {import("./table.js").Table} table
 * @param {Question} question
 */
function encodingBox(table, { text, choices }) {
    const shown = choices.find(({ value }) => value === table.shownEncoding) ?? choices[0];
    const options = ENCODINGS.filter(([name]) => choices.some(({ value }) => value === name));
    /** @param {{ target: HTMLSelectElement }} event */
    const onchange = ({ target }) => {
        table.shownEncoding = target.value;
        notifyWatchers();
    };
    return h("div", { class: "notice", "data-key": "encoding" }, h("p", { role: "alert" }, text),
        h("div", { class: "filter", onchange }, selectField("Encoding", "encoding", options, shown.value),
            h("output", { dir: "auto" }, shown.text)),
        h("p", { class: "buttons" },
            h("button", { type: "button", onclick: () => changeLayout({ encoding: shown.value }) }, "This line is right"),
            h("button", { type: "button", onclick: closeTable }, "None is right: close the file")));
}

/**
 * @param {Layout} values
 * @param {boolean} isText whether the user's file is text, and not a workbook
 */
function fields(values, isText) {
    const hasHeader = !OTHER_FORMATS.some(([format]) => format === values.format);
    return h("div", { class: "filter", onchange: (/** @type {{ target: HTMLInputElement }} */ event) => change(event.target) },
        isText && selectField("Format", "format", [DETECT, ...SEPARATED_FORMATS, ...OTHER_FORMATS], values.format ?? ""),
        isText && selectField("Encoding", "encoding", [["", "UTF-8, or as the file says"], ...ENCODINGS], values.encoding ?? ""),
        isText && hasHeader && selectField("Quotes in a cell are", "quotes", [DETECT, ...QUOTES], values.quotes ?? ""),
        hasHeader && field("Row of the headings (0: none)", "header_row",
            { type: "number", min: 0, max: 100, value: values.header_row ?? "" }),
        hasHeader && field("The data begins in row", "data_row", { type: "number", min: 1, max: 200, value: values.data_row ?? "" }),
        hasHeader && selectField("A row that repeats the headings is", "repeated_headings", REPEATED_HEADINGS,
            values.repeated_headings ?? "skip"));
}

/** @param {import("./table.js").Table} table */
export function howItWasRead(table) {
    const { parts, layout, preview, activity } = table;
    const refusal = encodingQuestion(table);
    if (refusal) return h("fieldset", { class: "reading", "data-key": "reading" }, encodingBox(table, refusal));
    const isText = !parts.length || parts.some(part => !part.sheets);
    const notes = (preview?.notes ?? []).filter(note => isText || !note.startsWith("Read as "));
    const [question] = preview?.questions ?? [];
    // What was detected in the first of several files may not hold for the others.
    const { format, encoding, quotes, header_row, data_row } = parts.length === 1 && preview || layout;
    const settings = fields({ ...layout, format, encoding, quotes, header_row, data_row }, isText);
    return h("fieldset", { class: "reading", "data-key": "reading", disabled: Boolean(activity) }, parts.every(part => part.fileId) && [
        h("ul", {}, notes.map(note => h("li", {}, note))),
        parts.length > 0 && h("details", {}, h("summary", {}, `Change how the ${parts.length > 1 ? "files are" : "file is"} read`),
            settings),
        question && questionBox(question),
    ]);
}
