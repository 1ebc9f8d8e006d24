// Turns a sheet into CSV, in two passes: its merged ranges stand after its rows, and one that is too long is refused after little work.

import { count } from "../../format.js";
import { ColumnTypes } from "./cell-types.js";
import { BOOLEAN, GENERAL } from "./formats.js";
import { pauseIfDue } from "./pieces.js";
import { attribute, child, elementsOf, isTrue } from "./xml.js";
import { TooLarge } from "./zip.js";

/**
 * @typedef {import("./xml.js").Tag} Tag
 * @typedef {import("./cell-types.js").Cell} Cell
 * @typedef {import("./formats.js").Format} Format
 * @typedef {{ strings: string[], styles: Format[], formatOf: (code: string | number) => Format }} Shared What all sheets refer to.
 * @typedef {{ top: number, bottom: number, left: number, right: number }} Range Rows and columns count from 0.
 * @typedef {{ visibleRows: number, hiddenRows: number[], hiddenColumns: number[], left: number, right: number, merged: Range[]
 *     }} Survey It counts only the rows and columns that have values.
 */

export const MAX_ROWS = 1_048_576;
export const MAX_COLUMNS = 16_384;
const MAX_CELLS = 20_000_000;
const MAX_MERGED_RANGES = 1_000_000;
const MAX_CSV_CHARACTERS = 250_000_000;
const BLOB_CHARACTERS = 1_000_000;
/** The header may be this far down. The node, which finds it, checks the exact number of rows. */
const MAX_HEADER_ROW = 100;

/** Its message is for the user. */
export class WorkbookError extends Error {}

/**
 * `C7` → 2
 * @param {string} reference
 */
const columnOf = reference => [...reference.match(/[A-Z]{1,3}/)?.[0] ?? "A"]
    .reduce((sum, letter) => sum * 26 + letter.charCodeAt(0) - 64, 0) - 1;

/** @type {(column: number) => string} 2 → `C` */
export const columnName = column => (column < 26 ? "" : columnName(Math.floor(column / 26) - 1)) + String.fromCharCode(65 + column % 26);

/** @param {string} text */
export const unescaped = text => text.replace(/_x([0-9A-F]{4})_/gi, (_, code) => String.fromCharCode(parseInt(code, 16)));

/** @type {(string: Tag) => string} The text of a string with all its runs, but without the hints on its pronunciation. */
export const textOf = string => string.children
    .reduce((text, part) => text + (part.name === "t" ? part.text : part.name === "r" ? textOf(part) : ""), "");

/** @param {Tag} cell */
function rawValue(cell) {
    const string = child(cell, "is");
    return string ? textOf(string) : child(cell, "v")?.text ?? "";
}

/** @param {Tag} tag a row or a column */
const isHidden = tag => isTrue(attribute(tag, "hidden")) || Number(attribute(tag, tag.name === "row" ? "ht" : "width")) === 0;

/**
 * @param {Tag} row
 * @param {number} previous the index of the row before it
 */
function indexOf(row, previous) {
    const index = Number(attribute(row, "r") ?? previous + 2) - 1;
    if (!(index > previous && index < MAX_ROWS)) throw new RangeError();
    return index;
}

/**
 * @param {Tag} row
 * @param {(cell: Tag, column: number) => void} visit is called for the cells that are not empty
 */
function forEachCell(row, visit) {
    let column = -1;
    for (const cell of row.children) {
        const reference = attribute(cell, "r");
        column = reference ? columnOf(reference) : column + 1;
        if (column >= MAX_COLUMNS) {
            throw new WorkbookError(`This sheet has more than ${count(MAX_COLUMNS)} columns. Remove those that you do not need.`);
        }
        if (cell.children.length) visit(cell, column);
    }
}

/** @param {string} reference such as `A2:C4` */
function rangeOf(reference) {
    const [from, to = from] = reference.split(":");
    const [top, bottom] = [from, to].map(corner => Number(corner.replace(/\D/g, "")) - 1);
    return { top, bottom, left: columnOf(from), right: columnOf(to) };
}

/**
 * @param {number} rows
 * @param {number} maxRows
 */
export function checkRowCount(rows, maxRows) {
    if (rows <= maxRows + MAX_HEADER_ROW) return;
    throw new WorkbookError(`This sheet has too many rows. A table may have at most ${count(maxRows)} rows here: split it.`);
}

/**
 * Counts the rows itself, because the size that a sheet states includes those that have only a colour.
 * @param {AsyncIterable<Uint8Array>} pieces
 * @param {number} maxRows
 */
export async function surveySheet(pieces, maxRows) {
    /** @type {Survey} */
    const survey = { visibleRows: 0, hiddenRows: [], hiddenColumns: [], left: 0, right: 0, merged: [] };
    const used = new Uint8Array(MAX_COLUMNS);
    const hidden = new Uint8Array(MAX_COLUMNS);
    let index = -1;
    for await (const tag of elementsOf(pieces, ["col", "row", "mergeCell"])) {
        if (tag.name === "col" && isHidden(tag)) hidden.fill(1, Number(attribute(tag, "min")) - 1, Number(attribute(tag, "max")));
        if (tag.name === "mergeCell") survey.merged.push(rangeOf(attribute(tag, "ref") ?? ""));
        if (survey.merged.length > MAX_MERGED_RANGES) throw new TooLarge();
        if (tag.name !== "row") continue;
        index = indexOf(tag, index);
        let hasValue = false;
        forEachCell(tag, (cell, column) => {
            if (rawValue(cell) !== "") {
                used[column] = 1;
                hasValue = true;
            } else if (child(cell, "f") && (!child(cell, "v") || (attribute(cell, "t") ?? "n") === "n")) {
                throw new WorkbookError(
                    `The formula in ${columnName(column)}${index + 1} has no result yet. Open the workbook in a spreadsheet, and save it.`);
            }
        });
        if (!hasValue) continue;
        if (isHidden(tag)) survey.hiddenRows.push(index);
        else survey.visibleRows += 1;
        checkRowCount(survey.visibleRows, maxRows);
    }
    if (!used.includes(1)) throw new WorkbookError("This sheet is empty. Choose another.");
    // A table need not begin in column A.
    survey.left = used.indexOf(1);
    survey.right = used.lastIndexOf(1);
    survey.hiddenColumns = [...used.keys()].filter(column => used[column] && hidden[column]);
    return survey;
}

/**
 * @param {Tag} cell
 * @param {Shared} shared
 * @returns {Cell}
 */
function readCell(cell, { strings, styles, formatOf }) {
    const type = attribute(cell, "t") ?? "n";
    const value = rawValue(cell);
    if (value === "") return { text: "" };
    if (type === "s") return { text: strings[Number(value)] ?? "" };
    const format = type === "b" ? formatOf(BOOLEAN) : styles[Number(attribute(cell, "s") ?? 0)] ?? formatOf(GENERAL);
    if (type === "d") {
        const text = value.replace(/T00:00:00(\.0+)?Z?$/, "").replace("T", " ");
        return { text, format, number: format.read(text) };
    }
    const number = Number(type === "b" ? isTrue(value) : value);
    if (type !== "n" && type !== "b" || !Number.isFinite(number)) return { text: unescaped(value) };
    return { text: format.write(number), number, format };
}

/** Gives each cell of a merged range the range's value. The work grows with the table, and not with the range. */
class MergedRanges {
    /** @type {{ range: Range, cell: Cell }[]} */
    active = [];
    /** Until a row has several values and no range across columns, such a range is a title or a group of headings. */
    isBelowHeader = false;

    /** @param {Survey} survey */
    constructor({ merged, right }) {
        this.waiting = [...merged].sort((a, b) => b.top - a.top);
        this.right = right;
    }

    /**
     * @param {Cell[]} cells by column, with gaps
     * @param {number} row
     */
    fill(cells, row) {
        this.active = this.active.filter(({ range }) => range.bottom >= row);
        while ((this.waiting.at(-1)?.top ?? Infinity) <= row) {
            const [range] = this.waiting.splice(-1);
            if (range.top === row && cells[range.left]) this.active.push({ range, cell: cells[range.left] });
        }
        if (this.isBelowHeader && !this.active.length) return;
        for (const { range, cell } of this.active) cells[range.left] = cell;
        // A value that is alone in its row is a caption.
        const hasSeveral = Object.keys(cells).length > 1;
        const covered = new Set();
        for (const { range, cell } of this.active) {
            for (let column = range.left; column <= Math.min(range.right, this.right); column += 1) {
                if (covered.has(column)) {
                    throw new WorkbookError(`Two merged ranges overlap in ${columnName(column)}${row + 1}. Unmerge them in a spreadsheet.`);
                }
                covered.add(column);
                if (this.isBelowHeader && hasSeveral) cells[column] = cell;
            }
        }
        this.isBelowHeader ||= hasSeveral && covered.size === this.active.length;
    }
}

/** @param {string} text */
const field = text => /[",;\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;

/**
 * A row that is left out becomes an empty line, so that the node's messages have the sheet's row numbers.
 * @param {AsyncIterable<Uint8Array>} pieces
 * @param {Survey} survey
 * @param {Shared} shared
 * @param {{ separator: string, keepsHidden: boolean }} options
 */
export async function sheetToCSV(pieces, survey, shared, { separator, keepsHidden }) {
    const columns = Array.from({ length: survey.right - survey.left + 1 }, () => new ColumnTypes());
    if (columns.length * (survey.visibleRows + survey.hiddenRows.length) > MAX_CELLS) throw new TooLarge();
    const merged = new MergedRanges(survey);
    const blobs = [];
    let text = "\ufeff";
    let characters = 0;
    let lineCount = 0;
    let index = -1;
    for await (const row of elementsOf(pieces, ["row"])) {
        index = indexOf(row, index);
        /** @type {Cell[]} */
        const cells = [];
        forEachCell(row, (tag, column) => {
            const cell = readCell(tag, shared);
            if (cell.text !== "") cells[column] = cell;
        });
        if (!cells.length) continue;
        await pauseIfDue();
        merged.fill(cells, index);
        if (!keepsHidden && isHidden(row)) continue;
        const fields = columns.map((types, offset) => {
            const cell = cells[survey.left + offset];
            if (!cell) return "";
            characters += cell.text.length;
            if (characters > MAX_CSV_CHARACTERS) throw new TooLarge();
            types.add(cell);
            return field(cell.text);
        });
        text += `${"\r\n".repeat(index - lineCount)}${fields.join(separator)}\r\n`;
        lineCount = index + 1;
        if (text.length < BLOB_CHARACTERS) continue;
        blobs.push(new Blob([text]));
        text = "";
    }
    return { blob: new Blob([...blobs, text]), columns };
}
