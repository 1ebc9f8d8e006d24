// Rows with their answers, and what a batch asked.

import { h } from "../dom.js";
import { count } from "../format.js";
import { bar, link, section } from "../parts.js";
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
 * @property {number | null} failed
 * @property {number | null} unfinished
 * @property {number | null} not_asked
 * @property {number | null} excluded
 * @property {import("./table.js").RowFilter} [where]
 * @property {{ column: string, rows: number }[]} [empty_cells]
 * @property {{ column: string, rows: number[] }[]} counts
 * @property {string} methods
 */

/** @typedef {{ id: string, label: string, title: string, rows: number }} Group the rows behind a count */

const MAX_OTHER_COLUMNS = 200;
const SHORT_ANSWER_CHARACTERS = 20;
/** With more choices, those that no row got are left out. */
const MAX_CHOICES_WITH_ZEROS = 20;

/** A longer text shows only its first lines at first. */
const LONG_CELL = /^.{300}|^([^\n]*\n){3}/s;

/**
 * @param {string[][]} cells each with its column's name before it
 * @param {boolean} isNamed whether the names are shown
 */
const cellList = (cells, isNamed) => cells.map(([name, text]) => [
    isNamed && h("div", { class: "name", dir: "auto" }, name), h("div", { class: "cell", dir: "auto" }, text || null),
    LONG_CELL.test(text) && h("details", { class: "more" }, h("summary", {}, "Whole text")),
]);

/**
 * What the model read, beside what it answered.
 * @param {import("./table.js").Results} results
 * @param {number[]} [numbers] those of a trial's rows in the whole table
 */
export function answerTable({ names, prompt_columns: asked, own_columns: ownCount, new_header: newHeader, rows }, numbers) {
    const valueNames = newHeader.slice(0, -1);
    const unasked = [...names.keys()].filter(index => !asked.includes(index));
    const others = unasked.filter(index => index < ownCount).slice(0, MAX_OTHER_COLUMNS);
    const earlier = unasked.filter(index => index >= ownCount);
    const title = unasked.find(index => /^(article |document )?title$|^TI$/i.test(names[index]));
    const headings = ["Row", asked.map(index => names[index]).join(", "), valueNames.length > 1 ? "answers" : valueNames[0]];
    const body = rows.map(({ number, cells, new_cells: newCells }, position) => {
        /** @param {number[]} indices */
        const named = indices => indices.map(index => [names[index], cells[index]]);
        const error = newCells.at(-1);
        const shownNumber = numbers?.[position] ?? number;
        return h("tr", { "data-key": shownNumber },
            h("th", { scope: "row" }, count(shownNumber)),
            h("td", {}, title !== undefined && h("div", { class: "paper", dir: "auto" }, cells[title]),
                cellList(named(asked), asked.length > 1),
                others.length > 0 && h("details", {}, h("summary", {}, "Other columns"), cellList(named(others), true))),
            h("td", {}, cellList(valueNames.map((name, index) => [name, newCells[index]]), valueNames.length > 1),
                error && h("div", { class: error.startsWith("not asked") ? "error skipped" : "error" }, error),
                named(earlier).map(([name, text]) => text && h("div", { class: "earlier", dir: "auto" }, `${name}: ${text}`))));
    });
    const isShort = rows.every(row => row.new_cells.every(cell => cell.length <= SHORT_ANSWER_CHARACTERS));
    return h("table", { class: isShort ? "answers short" : "answers" }, h("caption", { class: "unseen" }, "Rows with their answers"),
        h("thead", {}, h("tr", {}, headings.map(heading => h("th", { scope: "col" }, heading)))), h("tbody", {}, body));
}

/**
 * The counts of a batch that has ended. The outcomes add up to all rows, and each column's choices to the answered ones.
 * @param {Summary} summary
 * @param {number} rowCount
 * @returns {{ choices: Group[][], outcomes: Group[], empty: Group[] }}
 */
function groupsOf(summary, rowCount) {
    const { choices, counts, empty_cells: emptyCells = [], where } = summary;
    /** @type {[string, string, string, number | null][]} */
    const outcomes = [
        ["answered", "answered", "Answered rows", summary.answered],
        ["failed", "failed", "Failed rows", summary.failed],
        ["unfinished", "not finished", "Rows that did not finish", summary.unfinished],
        ["not_asked", "empty or too long", "Rows that could not be asked", summary.not_asked],
        ["excluded", `left out by ${where?.column}`, `Rows left out by ${where?.column}`, summary.excluded],
        ["all", "all rows", "All rows", rowCount],
    ];
    return {
        choices: counts.map(({ column, rows }, at) => rows.map((size, index) =>
            ({ id: `choice.${at}.${index}`, label: choices[index], title: `Rows where ${column} is ${choices[index]}`, rows: size }))),
        outcomes: outcomes.map(([id, label, title, rows]) => ({ id, label, title, rows: rows ?? 0 })),
        empty: emptyCells.map(({ column, rows }, index) =>
            ({ id: `empty.${index}`, label: column, title: `Rows where ${column} is empty`, rows })),
    };
}

/**
 * @param {Summary} summary
 * @param {number} rowCount
 * @param {string} id
 */
export function findGroup(summary, rowCount, id) {
    const { choices, outcomes, empty } = groupsOf(summary, rowCount);
    return [...choices.flat(), ...outcomes, ...empty].find(group => group.id === id);
}

/**
 * @param {Summary} summary
 * @param {number} rowCount
 * @param {(id: string) => { href: string }} linkTo gives the properties of the link that opens a group's rows
 */
export function answerCounts(summary, rowCount, linkTo) {
    if (summary.answered === null) return null;
    const { choices, outcomes, empty } = groupsOf(summary, rowCount);
    /** @type {(group: Group, total: number) => Node} */
    const line = ({ id, label, rows }, total) => h("tr", { class: id === "all" && "total" },
        h("th", { scope: "row", dir: "auto" }, rows ? link(linkTo(id).href, label, linkTo(id)) : label),
        h("td", {}, id !== "all" && bar(rows / total)),
        h("td", { class: "number" }, count(rows)), h("td", { class: "number muted" }, `${(100 * rows / total).toFixed(1)} %`));
    /** @type {(caption: string, groups: Group[], total: number) => Node | false} */
    const list = (caption, groups, total) => groups.length > 0 && total > 0
        && h("table", { class: "counts" }, h("caption", {}, caption), h("tbody", {}, groups.map(group => line(group, total))));
    const chosenRows = rowCount - (summary.excluded ?? 0);
    return section("Answers",
        choices.map((groups, index) => list(`${summary.counts[index].column}, in the answered rows`,
            groups.filter(group => group.rows > 0 || groups.length <= MAX_CHOICES_WITH_ZEROS), summary.answered ?? 0)),
        list("Rows", outcomes.filter(group => group.rows > 0), rowCount),
        list(`Empty cells in the prompt's columns${summary.where ? ", in the chosen rows" : ""}`,
            empty.filter(group => group.rows > 0), chosenRows));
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
