// Rows with their answers, and what a batch asked.

import { h } from "../dom.js";
import { count, plural } from "../format.js";
import { bar, section } from "../parts.js";
import { copyButton, download } from "../snippet.js";

/**
 * @typedef {object} Summary
 * @property {string} model
 * @property {string | null} prompt
 * @property {string | null} system
 * @property {string[]} choices
 * @property {string[]} columns
 * @property {Record<string, unknown>} parameters
 * @property {number | null} answered null until the batch has ended
 * @property {{ column: string, rows: number[] }[]} counts
 * @property {string} methods
 */

const MAX_OTHER_COLUMNS = 200;
const SHORT_ANSWER_CHARACTERS = 20;
/** With more choices, those that no row got are left out. */
const MAX_CHOICES_WITH_ZEROS = 20;

/**
 * @param {string[][]} cells each with its column's name before it
 * @param {boolean} isNamed whether the names are shown
 */
const cellList = (cells, isNamed) => cells.map(([name, text]) =>
    [isNamed && h("div", { class: "name", dir: "auto" }, name), h("div", { class: "cell", dir: "auto" }, text)]);

/**
 * What the model read, beside what it answered.
 * @param {import("./table.js").Results} results
 * @param {number[]} [numbers] those of the rows, unless they are the first
 */
export function answerTable({ names, prompt_columns: asked, new_header: newHeader, rows }, numbers) {
    const valueNames = newHeader.slice(0, -1);
    const others = [...names.keys()].filter(index => !asked.includes(index)).slice(0, MAX_OTHER_COLUMNS);
    const headings = ["Row", asked.map(index => names[index]).join(", "), valueNames.length > 1 ? "answers" : valueNames[0]];
    const body = rows.map(({ cells, new_cells: newCells }, position) => {
        /** @param {number[]} indices */
        const named = indices => indices.map(index => [names[index], cells[index]]);
        const error = newCells.at(-1);
        return h("tr", {},
            h("th", { scope: "row" }, count(numbers?.[position] ?? position + 1)),
            h("td", {}, cellList(named(asked), asked.length > 1),
                others.length > 0 && h("details", {}, h("summary", {}, "Other columns"), cellList(named(others), true))),
            h("td", {}, cellList(valueNames.map((name, index) => [name, newCells[index]]), valueNames.length > 1),
                error && h("div", { class: "error" }, error)));
    });
    const isShort = rows.every(row => row.new_cells.every(cell => cell.length <= SHORT_ANSWER_CHARACTERS));
    return h("table", { class: isShort ? "answers short" : "answers" }, h("caption", { class: "unseen" }, "Rows with their answers"),
        h("thead", {}, h("tr", {}, headings.map(heading => h("th", { scope: "col" }, heading)))), h("tbody", {}, body));
}

/**
 * @param {Summary} summary
 * @param {number} rowCount
 */
export function answerCounts({ choices, counts, answered }, rowCount) {
    if (!answered || !counts.length) return null;
    /** @type {(rows: number, index: number) => Node | false} */
    const line = (rows, index) => (rows > 0 || choices.length <= MAX_CHOICES_WITH_ZEROS) && h("tr", {},
        h("th", { scope: "row", dir: "auto" }, choices[index]), h("td", {}, bar(rows / answered)),
        h("td", { class: "number" }, count(rows)), h("td", { class: "number muted" }, `${(100 * rows / answered).toFixed(1)} %`));
    return section("Answers",
        counts.map(({ column, rows }) => h("table", { class: "counts" },
            h("caption", { class: counts.length === 1 && "unseen" }, column), h("tbody", {}, rows.map(line)))),
        answered < rowCount && h("p", { class: "muted" }, `Not counted: ${plural(rowCount - answered, "row")} without an answer.`));
}

/**
 * @param {Summary} summary
 * @param {string} fileName
 */
export const methodsText = ({ methods }, fileName) => section("What was asked",
    h("div", { class: "methods" }, methods.trimEnd().split("\n").map(line =>
        h("div", { class: line.startsWith(" ") && "quoted", dir: "auto" }, line.replace(/^ {4}/, "")))),
    h("p", { class: "buttons" },
        h("button", { type: "button", onclick: () => download(fileName, new Blob([methods])) }, "Save for your methods"),
        copyButton(methods, "The text for your methods", () => document.querySelector(".methods"))));
