// The rows of a batch's table, page by page: all of them, or those behind a count.

import { h } from "../dom.js";
import { count } from "../format.js";
import { link } from "../parts.js";
import { answerTable, findGroup } from "./answers.js";
import { readResults } from "./table.js";

/** @typedef {{ group: string, page: number, results: import("./table.js").Results }} RowPage */

const PAGE_ROWS = 20;

/**
 * @param {string} batchId
 * @param {URLSearchParams} query
 * @returns {Promise<RowPage>}
 */
export async function readRowPage(batchId, query) {
    const group = query.get("rows") ?? "all";
    const page = Math.max(1, Number.parseInt(query.get("page") ?? "", 10) || 1);
    return { group, page, results: await readResults(batchId, PAGE_ROWS, group, (page - 1) * PAGE_ROWS) };
}

/** On a narrow screen, the rows stand below the counts. */
const focusRows = () => /** @type {HTMLElement | null} */ (document.querySelector(".rows h2"))?.focus();

/**
 * The properties of a link to a page of rows.
 * @param {string} batchId
 * @param {string} group
 * @param {number} page from 1
 */
export const rowsLink = (batchId, group, page = 1) =>
    ({ href: `#/tables/${batchId}?${new URLSearchParams({ rows: group, page: String(page) })}`, onclick: focusRows });

/**
 * @param {string} batchId
 * @param {number} rowCount of the whole table
 * @param {RowPage} shown
 * @param {import("./answers.js").Summary} [summary]
 */
export function rowsSection(batchId, rowCount, { group, page, results }, summary) {
    const found = group === "all" ? { title: "All rows", rows: rowCount } : summary && findGroup(summary, rowCount, group);
    const skipped = (page - 1) * PAGE_ROWS;
    const total = found ? ` of ${count(found.rows)}` : "";
    const range = results.rows.length > 0 && `${count(skipped + 1)} to ${count(skipped + results.rows.length)}${total}`;
    /** @type {(text: string, target: number) => Node} */
    const pageLink = (text, target) => link("", text, { ...rowsLink(batchId, group, target), class: "button", "data-key": text });
    const lastPage = Math.ceil((found?.rows ?? 0) / PAGE_ROWS);
    const pager = () => h("p", { class: "buttons pager" }, h("span", { class: "muted" }, range),
        page > 2 && pageLink("First", 1), page > 1 && pageLink("Previous", page - 1),
        results.has_more && pageLink("Next", page + 1), page + 1 < lastPage && pageLink("Last", lastPage));
    return h("section", { class: "rows" },
        h("div", { class: "title" }, h("h2", { tabindex: -1, dir: "auto" }, found?.title ?? "Rows"), pager()),
        results.rows.length ? answerTable(results) : h("p", { class: "none" }, "There are no such rows."),
        h("div", {}, (page > 1 || results.has_more) && pager()));
}
