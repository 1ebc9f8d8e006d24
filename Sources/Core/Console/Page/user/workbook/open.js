// Opens an .xlsx workbook (ECMA-376, part 1, section 18). A sheet becomes CSV, which the node then reads like any table.

import { writeCellTypes } from "./cell-types.js";
import { GENERAL, parseFormat } from "./formats.js";
import { WorkbookError, checkRowCount, sheetToCSV, surveySheet, textOf, unescaped } from "./sheet.js";
import { attribute, elementsOf, isTrue } from "./xml.js";
import { TooLarge, openZip } from "./zip.js";

/**
 * @typedef {Awaited<ReturnType<typeof openZip>>} Zip
 * @typedef {{ maxRows: number, signal: AbortSignal, onProgress: (share: number) => void }} Reading
 * @typedef {{ zip: Zip, stringsPath: string, stylesPath: string, conventions: import("./formats.js").Conventions }} Book
 */

const MAX_PART_MEGABYTES = 128;
/** Of sheets, links or formats. */
const MAX_LIST_ENTRIES = 10_000;
export const MAX_NAME_CHARACTERS = 31;
/** Where numbers have a decimal comma, spreadsheets expect semicolons between cells. */
const HAS_DECIMAL_COMMA = (0.5).toLocaleString(navigator.language).includes(",");

/** @param {Blob} file */
export const isZip = async file => await file.slice(0, 4).text() === "PK\x03\x04";

/**
 * Gives any failure of `work` a message for the user.
 * @template Value
 * @param {() => Promise<Value>} work
 */
async function explained(work) {
    try {
        return await work();
    } catch (error) {
        if (error instanceof WorkbookError || error instanceof DOMException && error.name === "AbortError") throw error;
        throw new Error(error instanceof TooLarge
            ? `This workbook is too large for the page, which unpacks up to ${MAX_PART_MEGABYTES} MB. Save the sheet as CSV, and drop that.`
            : "This workbook is damaged or incomplete. Open it in a spreadsheet, and save it again.");
    }
}

/**
 * @param {Zip} zip
 * @param {string} path
 * @param {string[]} names
 */
async function readList(zip, path, ...names) {
    const tags = [];
    for await (const tag of elementsOf(zip.read(path), names)) {
        tags.push(tag);
        if (tags.length > MAX_LIST_ENTRIES) throw new TooLarge();
    }
    return tags;
}

/**
 * The parts that a part refers to. The archive itself has the empty path.
 * @param {Zip} zip
 * @param {string} path
 */
async function readLinks(zip, path) {
    const links = await readList(zip, path.replace(/[^/]*$/, "_rels/$&.rels"), "Relationship");
    return links.filter(link => attribute(link, "TargetMode") !== "External").map(link => ({
        id: attribute(link, "Id"), kind: attribute(link, "Type")?.split("/").at(-1),
        path: decodeURIComponent(new URL(attribute(link, "Target") ?? "", `file:///${path}`).pathname.slice(1)),
    }));
}

/**
 * @param {Book} book
 * @param {(bytes: number) => void} onPiece
 * @returns {Promise<import("./sheet.js").Shared>}
 */
async function readShared({ zip, stringsPath, stylesPath, conventions }, onPiece) {
    const formats = new Map();
    /** @param {string | number} code */
    function formatOf(code) {
        if (!formats.has(code)) formats.set(code, parseFormat(code, conventions));
        if (formats.size > MAX_LIST_ENTRIES) throw new TooLarge();
        return formats.get(code);
    }
    const tags = await readList(zip, stylesPath, "numFmt", "cellXfs");
    const custom = new Map(tags.map(tag => [attribute(tag, "numFmtId"), attribute(tag, "formatCode")]));
    const ids = tags.find(tag => tag.name === "cellXfs")?.children.map(style => attribute(style, "numFmtId")) ?? [];
    const strings = [];
    for await (const string of elementsOf(zip.read(stringsPath, onPiece), ["si"])) strings.push(unescaped(textOf(string)));
    return { strings, styles: ids.map(id => formatOf(custom.get(id) ?? (Number(id) || GENERAL))), formatOf };
}

export class Sheet {
    /** @type {import("./sheet.js").Survey | undefined} */
    survey;
    /** @type {boolean | undefined} The user's choice for its hidden rows. */
    keepsHidden;

    /**
     * @param {Book} book
     * @param {string} name
     * @param {string} path
     */
    constructor(book, name, path) {
        this.book = book;
        this.name = name;
        this.path = path;
    }

    /**
     * Returns null while the user has to choose whether hidden rows count.
     * @param {Reading} reading
     */
    toCSV = ({ maxRows, signal, onProgress }) => explained(async () => {
        const { zip, stringsPath, conventions } = this.book;
        const totalBytes = (this.survey ? 1 : 2) * zip.sizeOf(this.path) + zip.sizeOf(stringsPath);
        let doneBytes = 0;
        /** @param {number} bytes */
        function onPiece(bytes) {
            signal.throwIfAborted();
            doneBytes += bytes;
            onProgress(doneBytes / totalBytes);
        }
        this.survey ??= await surveySheet(zip.read(this.path, onPiece), maxRows);
        const { visibleRows, hiddenRows } = this.survey;
        if (hiddenRows.length && this.keepsHidden === undefined) return null;
        if (this.keepsHidden) checkRowCount(visibleRows + hiddenRows.length, maxRows);
        const { blob, columns } = await sheetToCSV(zip.read(this.path, onPiece), this.survey, await readShared(this.book, onPiece),
            { separator: HAS_DECIMAL_COMMA ? ";" : ",", keepsHidden: Boolean(this.keepsHidden) });
        const cellTypes = await writeCellTypes(this.name.slice(0, MAX_NAME_CHARACTERS), conventions, columns);
        return { blob, format: HAS_DECIMAL_COMMA ? "semicolon" : "comma", cellTypes };
    });
}

/**
 * Returns the visible sheets.
 * @param {Blob} file
 */
export const openWorkbook = file => explained(async () => {
    const zip = await openZip(file, MAX_PART_MEGABYTES * 1e6);
    const path = (await readLinks(zip, "")).find(link => link.kind === "officeDocument")?.path ?? "xl/workbook.xml";
    const tags = path.endsWith(".bin") ? [] : await readList(zip, path, "workbookPr", "sheet");
    if (!tags.length) throw new WorkbookError("This file is not an .xlsx workbook. Save the sheet as .xlsx or CSV.");
    const links = await readLinks(zip, path);
    /** @param {string} kind */
    const pathOf = kind => links.find(link => link.kind === kind)?.path ?? path.replace(/[^/]*$/, `${kind}.xml`);
    const conventions = { isFrom1904: tags.some(tag => isTrue(attribute(tag, "date1904"))), hasDecimalComma: HAS_DECIMAL_COMMA };
    const book = { zip, stringsPath: pathOf("sharedStrings"), stylesPath: pathOf("styles"), conventions };
    const sheetPaths = new Map(links.filter(link => link.kind === "worksheet").map(link => [link.id, link.path]));
    const sheets = tags.filter(tag => tag.name === "sheet" && (attribute(tag, "state") ?? "visible") === "visible").flatMap(tag => {
        const sheetPath = sheetPaths.get(attribute(tag, "id"));
        return sheetPath ? [new Sheet(book, attribute(tag, "name") ?? "", sheetPath)] : [];
    });
    if (!sheets.length) throw new WorkbookError("This workbook has no sheet with cells.");
    return sheets;
});
