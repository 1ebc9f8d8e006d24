// Turns a sheet of an .xlsx workbook (ECMA-376, part 1, section 18) into CSV, which the node then reads like any table.

import { TooLarge, openZip } from "./zip.js";

/**
 * @typedef {{ name: string | null, toCSV: () => Promise<{ blob: Blob, format: string }> }} Sheet
 * @typedef {{ strings: string[], formatters: ((number: number) => string)[] }} Shared What the cells of all sheets refer to by index.
 */

const MAX_PART_MEGABYTES = 128;
const MAX_CELLS = 20_000_000;
const MAX_ROWS = 1_048_576;
const MAX_CSV_CHARACTERS = 250_000_000;
/** A spreadsheet keeps this many digits of a number. */
const DIGITS = 15;
const DAY_SECONDS = 86_400;
/** The numbers that 1 January 1970 has in the two systems of dates. */
const UNIX_EPOCH_DAYS = { from1900: 25_569, from1904: 24_107 };
/** The 1900 system counts a 29 February 1900, which had this number. */
const FALSE_LEAP_DAY = 60;
const LAST_DAY = 2_958_465;
/**
 * Formats that a workbook uses by their number alone: `[first, last, a format of the same kind]`.
 * @type {[number, number, string][]}
 */
const BUILT_IN_FORMATS = [
    [9, 10, "0%"], [14, 17, "d"], [18, 21, "h"], [22, 22, "d h"], [27, 31, "d"], [32, 33, "h"], [34, 36, "d"],
    [45, 45, "s"], [46, 46, "[h]"], [47, 47, "s"], [50, 58, "d"],
];
/** Where numbers have a decimal comma, spreadsheets expect semicolons between cells. */
const HAS_DECIMAL_COMMA = (0.5).toLocaleString(navigator.language).includes(",");

/**
 * The page's content policy lets no text become markup, except by this. What it parses is only read, and never enters the page.
 * @type {{ createHTML: (text: string) => string } | undefined}
 */
const XML_POLICY = Reflect.get(globalThis, "trustedTypes")?.createPolicy("workbook", { createHTML: String });

class WorkbookError extends Error {}

/** @param {Blob} file */
export const isZip = async file => await file.slice(0, 4).text() === "PK\x03\x04";

/**
 * @param {Element | Document | null} parent
 * @param {string} name
 */
const all = (parent, name) => parent ? [...parent.getElementsByTagNameNS("*", name)] : [];

/** @param {Element | undefined} parent */
function* children(parent) {
    for (let child = parent?.firstElementChild; child; child = child.nextElementSibling) yield child;
}

/**
 * The text of a string with all its runs, but without the hints on its pronunciation.
 * @param {Element | undefined} string
 * @returns {string}
 */
function textOf(string) {
    let text = "";
    for (const child of children(string)) {
        if (child.localName === "t") text += child.textContent;
        if (child.localName === "r") text += textOf(child);
    }
    return text;
}

/** @param {string} text */
const unescaped = text => text.replace(/_x([0-9A-F]{4})_/gi, (_, code) => String.fromCharCode(parseInt(code, 16)));

/** @param {number} seconds */
function timeText(seconds) {
    const parts = [Math.floor(seconds / 3600), Math.floor(seconds / 60) % 60, seconds % 60];
    return parts.map(part => String(part).padStart(2, "0")).join(":");
}

/**
 * @param {number} days
 * @param {boolean} showsTime
 * @param {boolean} isFrom1904
 */
function dateText(days, showsTime, isFrom1904) {
    const epoch = isFrom1904 ? UNIX_EPOCH_DAYS.from1904 : UNIX_EPOCH_DAYS.from1900 - (days < FALSE_LEAP_DAY ? 1 : 0);
    const [date, time] = new Date(Math.round((days - epoch) * DAY_SECONDS) * 1000).toISOString().slice(0, 19).split("T");
    return showsTime || time !== "00:00:00" ? `${date} ${time}` : date;
}

/** @param {number} number */
function numberText(number) {
    const text = String(Number(number.toPrecision(DIGITS)));
    return HAS_DECIMAL_COMMA ? text.replace(".", ",") : text;
}

/**
 * Returns a function that writes the numbers of a format: dates as in ISO 8601, and other numbers with all their digits.
 * @param {string} format
 * @param {boolean} isFrom1904
 * @returns {(number: number) => string}
 */
function formatter(format, isFrom1904) {
    const isDuration = /\[(h+|m+|s+)\]/i.test(format);
    // Without literal text, colours and currencies.
    const code = format.replace(/"[^"]*"|[\\_*].|\[[^\]]*\]|general/gi, "").split(";")[0];
    const showsTime = isDuration || /[hs]/i.test(code);
    const showsDate = !isDuration && (/[dy]/i.test(code) || !showsTime && /m/i.test(code));
    return number => {
        const isDay = number >= 0 && number <= LAST_DAY;
        if (showsDate && isDay) return dateText(number, showsTime, isFrom1904);
        if (showsTime && isDay && (number < 1 || isDuration)) return timeText(Math.round(number * DAY_SECONDS));
        if (showsTime && isDay) return dateText(number, true, isFrom1904);
        if (code.includes("%")) return `${numberText(number * 100)}%`;
        if (/^0+$/.test(code) && Number.isInteger(number) && number >= 0) return numberText(number).padStart(code.length, "0");
        return numberText(number);
    };
}

/**
 * @param {Document | null} styles
 * @param {boolean} isFrom1904
 */
function readFormatters(styles, isFrom1904) {
    const custom = new Map(all(all(styles, "numFmts")[0], "numFmt")
        .map(format => [Number(format.getAttribute("numFmtId")), format.getAttribute("formatCode")]));
    return [...children(all(styles, "cellXfs")[0])].map(style => {
        const id = Number(style.getAttribute("numFmtId"));
        return formatter(custom.get(id) ?? BUILT_IN_FORMATS.find(([first, last]) => first <= id && id <= last)?.[2] ?? "", isFrom1904);
    });
}

/**
 * @param {Element} cell
 * @param {Shared} shared
 */
function cellText(cell, { strings, formatters }) {
    const parts = Object.fromEntries([...children(cell)].map(child => [child.localName, child]));
    const type = cell.getAttribute("t") ?? "n";
    if (type === "inlineStr") return unescaped(textOf(parts.is));
    const value = parts.v?.textContent ?? "";
    if (parts.f && value === "" && type === "n") {
        throw new WorkbookError(
            `The formula in ${cell.getAttribute("r")} has no result yet. Open the workbook in a spreadsheet, and save it.`);
    }
    if (value === "") return "";
    if (type === "s") return strings[Number(value)] ?? "";
    if (type === "b") return value === "1" || value === "true" ? "TRUE" : "FALSE";
    if (type === "d") return value.replace(/T00:00:00(\.0+)?Z?$/, "").replace("T", " ");
    if (type !== "n") return unescaped(value);
    return (formatters[Number(cell.getAttribute("s"))] ?? numberText)(Number(value));
}

/**
 * `C7` → 2
 * @param {string} reference
 */
const columnOf = reference => [...reference.match(/^[A-Z]{1,3}/)?.[0] ?? "A"]
    .reduce((sum, letter) => sum * 26 + letter.charCodeAt(0) - 64, 0) - 1;

/**
 * The texts of the cells by row and column, in arrays with gaps.
 * @param {Document | null} sheet
 * @param {Shared} context
 */
function readRows(sheet, context) {
    /** @type {string[][]} */
    const rows = [];
    let rowIndex = -1;
    for (const row of children(all(sheet, "sheetData")[0])) {
        rowIndex = row.hasAttribute("r") ? Number(row.getAttribute("r")) - 1 : rowIndex + 1;
        if (!(rowIndex >= 0 && rowIndex < MAX_ROWS)) throw new RangeError();
        let column = -1;
        for (const cell of children(row)) {
            const reference = cell.getAttribute("r");
            column = reference ? columnOf(reference) : column + 1;
            const text = cellText(cell, context);
            if (text === "") continue;
            rows[rowIndex] ??= [];
            rows[rowIndex][column] = text;
        }
    }
    return rows;
}

/** @param {string[][]} rows */
function csvOf(rows) {
    const filled = Object.values(rows);
    if (!filled.length) throw new WorkbookError("This sheet is empty. Choose another.");
    // A table need not begin in column A.
    const first = filled.reduce((least, row) => Math.min(least, row.findIndex(text => text !== undefined)), Infinity);
    const width = filled.reduce((most, row) => Math.max(most, row.length), 0) - first;
    const characters = filled.reduce((total, row) => row.reduce((sum, text) => sum + text.length, total), 0);
    if (width * filled.length > MAX_CELLS || characters > MAX_CSV_CHARACTERS) throw new TooLarge();
    const separator = HAS_DECIMAL_COMMA ? ";" : ",";
    const field = (text = "") => /[",;\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
    /** @param {string[] | undefined} row */
    const line = row => row ? Array.from({ length: width }, (_, index) => field(row[first + index])).join(separator) : "";
    const blob = new Blob(["\ufeff", ...Array.from(rows, row => `${line(row)}\r\n`)]);
    return { blob, format: HAS_DECIMAL_COMMA ? "semicolon" : "comma" };
}

/**
 * Gives any failure of `work` a message for the user.
 * @template Value
 * @param {() => Promise<Value>} work
 */
async function explained(work) {
    try {
        return await work();
    } catch (error) {
        if (error instanceof WorkbookError) throw error;
        throw new Error(error instanceof TooLarge
            ? `This workbook is too large for the page, which unpacks up to ${MAX_PART_MEGABYTES} MB. Save the sheet as CSV, and drop that.`
            : "This workbook is damaged or incomplete. Open it in a spreadsheet, and save it again.");
    }
}

/**
 * Returns the visible sheets.
 * @param {Blob} file
 * @returns {Promise<Sheet[]>}
 */
export const openWorkbook = file => explained(async () => {
    const readFile = await openZip(file, MAX_PART_MEGABYTES * 1e6);
    /** @param {string | undefined} name */
    async function readXML(name) {
        const text = name && await readFile(name);
        if (!text) return null;
        // A workbook has no entities, which could expand without limit.
        if (text.includes("<!DOCTYPE")) throw new SyntaxError();
        const parsed = new DOMParser().parseFromString(XML_POLICY?.createHTML(text) ?? text, "application/xml");
        if (parsed.querySelector("parsererror")) throw new SyntaxError();
        return parsed;
    }
    const workbook = await readXML("xl/workbook.xml");
    if (!workbook) throw new WorkbookError("This file is not an .xlsx workbook. Save the sheet as .xlsx or CSV.");
    const links = all(await readXML("xl/_rels/workbook.xml.rels"), "Relationship").map(link => ({
        id: link.getAttribute("Id"), kind: link.getAttribute("Type")?.split("/").at(-1),
        path: decodeURIComponent(new URL(link.getAttribute("Target") ?? "", "file:///xl/").pathname.slice(1)),
    }));
    /** @param {string} kind */
    const readPart = kind => readXML(links.find(link => link.kind === kind)?.path);
    const isFrom1904 = ["1", "true"].includes(all(workbook, "workbookPr")[0]?.getAttribute("date1904") ?? "");
    /** @param {string} path */
    const toCSV = path => explained(async () => csvOf(readRows(await readXML(path), {
        strings: all(await readPart("sharedStrings"), "si").map(string => unescaped(textOf(string))),
        formatters: readFormatters(await readPart("styles"), isFrom1904),
    })));
    const sheets = all(workbook, "sheet").filter(sheet => (sheet.getAttribute("state") ?? "visible") === "visible").flatMap(sheet => {
        const id = [...sheet.attributes].find(attribute => attribute.localName === "id")?.value;
        const link = links.find(entry => entry.id === id && entry.kind === "worksheet");
        return link ? [{ name: sheet.getAttribute("name"), toCSV: () => toCSV(link.path) }] : [];
    });
    if (!sheets.length) throw new WorkbookError("This workbook has no sheet with cells.");
    return sheets;
});
