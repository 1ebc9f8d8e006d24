// The columns of an open table: buttons that put them into the prompt, and the choice of rows by an earlier answer.

import { h } from "../dom.js";
import { count } from "../format.js";
import { field, selectField } from "../parts.js";
import { notifyWatchers } from "../watch.js";
import { setFormValues } from "./table.js";

/**
 * @typedef {import("./table.js").Column} Column
 * @typedef {import("./table.js").Preview} Preview
 * @typedef {import("./table.js").Table} Table
 */

/** With more columns, there is a field to search them. */
const MAX_COLUMNS_WITHOUT_SEARCH = 12;
const MAX_BUTTONS = 200;
/** @type {Record<string, number | undefined>} */
const ARROW_STEPS = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 };

/** @type {WeakMap<Preview, string>} */
const searches = new WeakMap();

/** @param {string} text */
export const namesIn = text => text.split(",").map(name => name.trim()).filter(Boolean);

/**
 * The column that a prompt most likely asks about.
 * @param {Preview} preview
 */
export const mainColumn = ({ columns, row_count: rowCount }) =>
    columns.find(({ name, empty }) => name.toLowerCase() === "abstract" && empty < rowCount)
    ?? columns.reduce((longest, column) => column.bytes > longest.bytes && column.empty < rowCount ? column : longest);

/** @param {string} name */
function insertColumn(name) {
    const prompt = /** @type {HTMLTextAreaElement} */ (document.querySelector("textarea[name=prompt]"));
    const before = prompt.value.slice(0, prompt.selectionStart);
    prompt.setRangeText(`${/\S$/.test(before) ? " " : ""}{${name}}`, prompt.selectionStart, prompt.selectionEnd, "end");
    prompt.focus();
    setFormValues({ prompt: prompt.value });
}

/**
 * Tab stops at the first button only. Arrow keys reach the others.
 * @param {KeyboardEvent & { target: HTMLElement, currentTarget: HTMLElement }} event
 */
function moveFocus(event) {
    const buttons = [...event.currentTarget.children];
    const step = ARROW_STEPS[event.key];
    const next = step ? buttons[buttons.indexOf(event.target) + step] : { Home: buttons[0], End: buttons.at(-1) }[event.key];
    if (!(next instanceof HTMLElement)) return;
    event.preventDefault();
    next.focus();
}

/** @param {Preview} preview */
function searchField(preview) {
    /** @param {Event & { target: HTMLInputElement }} event */
    const oninput = event => {
        event.stopPropagation();
        searches.set(preview, event.target.value);
        notifyWatchers();
    };
    /** @param {KeyboardEvent} event */
    const onkeydown = event => {
        if (event.key !== "Enter") return;
        // It would start a trial.
        event.preventDefault();
        /** @type {HTMLElement | null} */ (document.querySelector(".names button"))?.focus();
    };
    return h("input", {
        type: "search", "aria-label": "Search the columns", placeholder: `Search ${count(preview.columns.length)} columns`,
        value: searches.get(preview) ?? "", oninput, onkeydown, onchange: (/** @type {Event} */ event) => event.stopPropagation(),
    });
}

/**
 * The main column and the earlier answers stand first, and empty columns last, because a long list scrolls.
 * @param {Preview} preview
 */
export function columnButtons(preview) {
    const { columns, row_count: rowCount } = preview;
    const words = (searches.get(preview) ?? "").toLowerCase().split(/\s+/);
    const ordered = new Set([
        mainColumn(preview), ...columns.filter(column => column.choices), ...columns.filter(column => column.empty < rowCount), ...columns,
    ]);
    const found = [...ordered].filter(({ name, label = "" }) => words.every(word => `${name} ${label}`.toLowerCase().includes(word)));
    /** @type {(column: Column, index: number) => Node} */
    const button = ({ name, label, empty }, index) => h("button", {
        type: "button", dir: "auto", title: label ?? name, tabindex: index ? -1 : 0, onclick: () => insertColumn(name),
    }, name, empty === rowCount && h("small", {}, " (empty)"), label && h("small", {}, ` ${label}`));
    return h("div", { class: "picker" },
        h("div", { class: "title" }, h("span", {}, "Put a column into the prompt:"),
            columns.length > MAX_COLUMNS_WITHOUT_SEARCH && searchField(preview)),
        h("div", {
            class: columns.some(column => column.label) ? "names worded" : "names", role: "toolbar", "aria-label": "Columns",
            onkeydown: moveFocus,
        }, found.slice(0, MAX_BUTTONS).map(button)),
        h("p", { class: "muted", role: "status" }, !found.length && "No column has these words.",
            found.length > MAX_BUTTONS && `Search to find the other ${count(found.length - MAX_BUTTONS)}.`));
}

/**
 * The fields that limit a question to the rows with an earlier answer.
 * @param {Table} table
 * @param {Preview} preview
 */
export function filterFields(table, { columns }) {
    const answers = columns.filter(column => column.choices);
    if (!answers.length) return null;
    const { where } = table;
    const choices = answers.find(column => column.name === where?.column)?.choices ?? [];
    /** @param {Event & { target: HTMLInputElement, currentTarget: HTMLElement }} event */
    const onEdit = event => {
        event.stopPropagation();
        const { name, value } = event.target;
        if (name === "where") {
            const first = answers.find(column => column.name === value)?.choices?.slice(0, 1);
            table.where = first && { column: value, values: first };
        } else if (table.where) {
            const ticked = [...event.currentTarget.querySelectorAll("input:checked")].map(box => box.getAttribute("value") ?? "");
            table.where = { ...table.where, values: choices.length ? ticked : namesIn(value) };
        }
        notifyWatchers();
    };
    const options = [["", "all rows"], ...answers.map(({ name }) => [name, `only rows where ${name} is …`])];
    const boxes = choices.map(choice => h("label", { dir: "auto" },
        h("input", { type: "checkbox", value: choice, checked: where?.values.includes(choice) }), choice));
    return h("div", { class: "filter where", oninput: onEdit, onchange: onEdit },
        selectField("Ask", "where", options, where?.column ?? ""),
        where && h("div", { class: "ticks", "data-key": where.column },
            boxes.length ? boxes : field("These answers, with commas", "values", { required: true })));
}
