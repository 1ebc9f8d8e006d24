// Shared page components.

import { h } from "./dom.js";
import { count } from "./format.js";

export const section = (title, ...content) => h("section", {}, h("h2", {}, title), content);

export const errorMessage = problem => h("p", { class: "problem", role: "alert" }, problem.message);

export const link = (target, text, properties) => h("a", { href: target, ...properties }, text);

/**
 * @param {string} caption describes the table for screen readers
 * @param {object[]} columns `{ title, cell: row => content, isNumber, isWide }`
 * @param {unknown[]} rows
 * @param {{ key?: Function, empty?: string, rowClass?: Function, isStacked?: boolean }} [options] `key` identifies a row across renders.
 *     With `isStacked`, a narrow screen shows each row as a block.
 */
export function table(caption, columns, rows, { key, empty = "None.", rowClass, isStacked } = {}) {
    if (!rows.length) return h("p", { class: "none" }, empty);
    const name = column => [column.isNumber && "number", column.isWide && "wide"].filter(Boolean).join(" ") || null;
    // Focusable, so that a wide table can be scrolled with the keyboard.
    return h("div", { class: "scroll", tabindex: 0 }, h("table", { class: isStacked && "stacked" },
        h("caption", { class: "unseen" }, caption),
        h("thead", {}, h("tr", {}, columns.map(column =>
            h("th", { scope: "col", class: name(column) }, column.title || h("span", { class: "unseen" }, "Actions"))))),
        h("tbody", {}, rows.map(row => h("tr", { "data-key": key?.(row), class: rowClass?.(row) },
            columns.map((column, index) => index === 0
                ? h("th", { scope: "row", class: name(column) }, column.cell(row))
                : h("td", { class: name(column), "data-title": isStacked && column.title }, column.cell(row))))))));
}

/** A definition list. Entries with unknown values are omitted. */
export const definitionList = entries => h("dl", { class: "facts" }, entries
    .filter(([, value]) => value !== null && value !== undefined && value !== false)
    .map(([term, value]) => h("div", {}, h("dt", {}, term), h("dd", {}, value))));

/** A bar for a fraction from 0 to 1. The caller puts a label next to it. */
export const bar = (share, variant = "") => h("span", {
    class: `bar ${variant}`, "aria-hidden": "true", style: { "--share": Math.min(Math.max(share || 0, 0), 1) },
});

const WAIT_CAUSES = new Map([
    ["slots", " for a slot"], ["prompts", " behind unread prompts"], ["memory", " for KV memory"], ["batch", " as batch rows"],
    ["heavy", " as a heavy user's"], ["cache", " for their cache"], ["server", " in the server's queue"],
]);

/** Busy slots out of the total, and why further requests wait. */
export const slotUsage = ({ running, slots, waiting, waitCause }) => slots
    ? h("span", { class: "busy" }, bar(running / slots, running >= slots ? "full" : ""),
        `${count(running)} of ${count(slots)}${waiting ? ` + ${count(waiting)} waiting${WAIT_CAUSES.get(waitCause) ?? ""}` : ""}`)
    : h("span", { class: "muted" }, "–");

/** A select field whose value is part of the page URL. */
export const selectField = (label, name, options, chosen) => h("label", {}, label, h("select", { name },
    options.map(([value, text]) => h("option", { value, selected: value === chosen }, text))));

export const field = (label, name, properties) => h("label", {}, label, h("input", { name, autocomplete: "off", ...properties }));

/** A form whose fields become the query of the page URL. */
export function filterForm(page, ...fields) {
    const apply = form => {
        const query = new URLSearchParams([...new FormData(form)].filter(([, value]) => value)).toString();
        location.hash = query ? `${page}?${query}` : page;
    };
    return h("form", {
        class: "filter", role: "search", onchange: event => apply(event.currentTarget),
        onsubmit: event => {
            event.preventDefault();
            apply(event.currentTarget);
        },
    }, fields);
}
