// The node stores every cell as text. A short note beside them lets numbers and dates come back as such, in any browser on any day.
// It has each column's formats, and the texts that only look like their numbers. In doubt, a cell stays text.

import { parseFormat } from "./formats.js";
import { pauseIfDue } from "./pieces.js";

/**
 * @typedef {import("./formats.js").Format} Format
 * @typedef {import("./formats.js").Conventions} Conventions
 * @typedef {{ text: string, number?: number, format?: Format }} Cell
 * @typedef {[formatIndexes: number[], texts: string[]] | []} ColumnNote
 * @typedef {Conventions & { sheet: string, codes: import("./formats.js").Code[], columns: ColumnNote[] }} Note
 */

/** The node takes 32 KiB. */
const MAX_NOTE_BYTES = 30_000;
const MAX_COLUMN_BYTES = 8000;
const MAX_COLUMN_FORMATS = 64;
const MAX_NUMBER_CHARACTERS = 48;
/** How much a number can change when it is rounded to the digits that a spreadsheet keeps. */
const ROUNDING_SHARE = 1e-14;

/** @param {string} text */
const mayBeNumber = text => text.length <= MAX_NUMBER_CHARACTERS && /\d|^(TRUE|FALSE)$/.test(text);

/**
 * The note is JSON within a string of JSON.
 * @param {unknown} value
 */
const noteBytes = value => new TextEncoder().encode(JSON.stringify(JSON.stringify(value))).length;

/**
 * Of several formats that fit, takes the first that shows all decimals.
 * @param {string} text
 * @param {Format[]} formats
 * @returns {Cell}
 */
function typedCell(text, formats) {
    if (!mayBeNumber(text)) return { text };
    const fitting = formats.map(format => ({ text, format, number: format.read(text) })).filter(cell => !Number.isNaN(cell.number));
    // `2024` can be a year or a number.
    if (fitting.some(cell => cell.number !== fitting[0].number)) return { text };
    const decimals = text.match(/[.,](\d+)/)?.[1].length ?? 0;
    return fitting.find(cell => cell.format.decimals >= decimals) ?? fitting[0] ?? { text };
}

/** Watches the cells of one column. */
export class ColumnTypes {
    /** @type {Set<Format>} */
    formats = new Set();
    /** @type {Set<string>} */
    texts = new Set();

    /** @param {Cell} cell */
    add({ text, number = 0, format }) {
        if (!mayBeNumber(text)) return;
        const isKept = format && (this.formats.has(format) || this.formats.size < MAX_COLUMN_FORMATS)
            && Math.abs(format.read(text) - number) <= format.tolerance + Math.abs(number) * ROUNDING_SHARE;
        if (isKept) this.formats.add(format);
        else this.texts.add(text);
    }

    /** The texts that would be taken for numbers. */
    async lookalikes() {
        const formats = [...this.formats];
        const found = [];
        for (const text of formats.length ? this.texts : []) {
            await pauseIfDue();
            if (typedCell(text, formats).format) found.push(text);
        }
        return found;
    }
}

/**
 * @param {string} sheet its name
 * @param {Conventions} conventions
 * @param {ColumnTypes[]} columns
 */
export async function writeCellTypes(sheet, conventions, columns) {
    /** @type {Note} */
    const note = { sheet, ...conventions, codes: [], columns: [] };
    let bytes = noteBytes(note);
    for (const column of columns) {
        const codes = [...column.formats].map(format => format.code);
        const newCodes = codes.filter(code => !note.codes.includes(code));
        const allCodes = [...note.codes, ...newCodes];
        /** @type {ColumnNote} */
        const entry = [codes.map(code => allCodes.indexOf(code)), await column.lookalikes()];
        const entryBytes = noteBytes([...entry, ...newCodes]);
        const fits = entryBytes <= Math.min(MAX_COLUMN_BYTES, MAX_NOTE_BYTES - bytes);
        if (fits) note.codes = allCodes;
        note.columns.push(fits ? entry : []);
        bytes += fits ? entryBytes : noteBytes([]);
        if (bytes > MAX_NOTE_BYTES) break;
    }
    return JSON.stringify(note);
}

/** @param {string | undefined} text the note. Only a table from a single workbook has one. */
export function readCellTypes(text) {
    /** @type {Note} */
    const note = { sheet: "", isFrom1904: false, hasDecimalComma: false, codes: [], columns: [], ...JSON.parse(text ?? "{}") };
    const formats = note.codes.map(code => parseFormat(code, note));
    const columns = note.columns.map(([indexes = [], texts]) => ({ formats: indexes.map(index => formats[index]), texts: new Set(texts) }));
    return {
        sheet: note.sheet, isFrom1904: note.isFrom1904, formats,
        /** @type {(cell: string, column: number) => Cell} */
        restore: (cell, column) =>
            columns[column] && !columns[column].texts.has(cell) ? typedCell(cell, columns[column].formats) : { text: cell },
    };
}
