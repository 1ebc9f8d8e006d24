// Makes a workbook of a batch's table. Its cells are values, never formulas, so no text needs an apostrophe.

import { count } from "../../format.js";
import { call, read } from "../../node.js";
import { readCellTypes } from "./cell-types.js";
import { BOOLEAN, GENERAL } from "./formats.js";
import { MAX_NAME_CHARACTERS } from "./open.js";
import { piecesOf } from "./pieces.js";
import { MAX_COLUMNS, MAX_ROWS, columnName } from "./sheet.js";
import { writeZip } from "./zip.js";

/**
 * @typedef {import("./formats.js").Format} Format
 * @typedef {ReturnType<typeof readCellTypes>} CellTypes
 * @typedef {import("../table.js").Results} Results
 */

const SCHEMAS = "http://schemas.openxmlformats.org";
const MAIN = `${SCHEMAS}/spreadsheetml/2006/main`;
const LINKS = `${SCHEMAS}/officeDocument/2006/relationships`;
const TYPE = "application/vnd.openxmlformats-officedocument.spreadsheetml";
const DECLARATION = '<?xml version="1.0" encoding="UTF-8" standalone="yes"?>\n';
const MAX_CELL_CHARACTERS = 32_767;
/** In UTF-8, this stays below the 4 GB of a file in a ZIP archive. */
const MAX_SHEET_CHARACTERS = 1_000_000_000;
const FIRST_CUSTOM_FORMAT = 164;
/** Indexes of styles. Those of the number formats follow. */
const STYLES = { plain: 0, heading: 1, firstFormat: 2 };
/** The widths of columns follow from this many rows. */
const SAMPLE_ROWS = 20;
const WIDTH_CHARACTERS = { min: 12, max: 60, spare: 4 };
/** A text that a spreadsheet shows unchanged as a number. */
const PLAIN_NUMBER = /^(?=.{1,10}$)(?!-0$)-?(0|[1-9]\d*)(\.\d{0,3}[1-9])?$/;

/**
 * What XML cannot hold is written as `_x0001_`, and so is the start of a text that looks like that.
 * @param {string} text
 */
const escaped = text => text.replace(/[<>&"\r]/g, character => `&#${character.charCodeAt(0)};`)
    .replace(/_(?=x[\da-f]{4})|[^\t\n -\ufffd]/gi,
        character => `_x${character.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0")}_`);

/** @param {Record<string, string>} targets by kind */
const linksXML = targets => `${DECLARATION}<Relationships xmlns="${SCHEMAS}/package/2006/relationships">${Object.entries(targets)
    .map(([kind, target], index) => `<Relationship Id="rId${index + 1}" Type="${LINKS}/${kind}" Target="${target}"/>`).join("")
}</Relationships>`;

const CONTENT_TYPES = `${DECLARATION}<Types xmlns="${SCHEMAS}/package/2006/content-types">
<Default Extension="rels" ContentType="application/vnd.openxmlformats-package.relationships+xml"/>
<Default Extension="xml" ContentType="application/xml"/>
<Override PartName="/xl/workbook.xml" ContentType="${TYPE}.sheet.main+xml"/>
<Override PartName="/xl/styles.xml" ContentType="${TYPE}.styles+xml"/>
<Override PartName="/xl/worksheets/sheet1.xml" ContentType="${TYPE}.worksheet+xml"/>
</Types>`;

/** @param {CellTypes} types */
function workbookXML({ sheet, isFrom1904 }) {
    const name = sheet.slice(0, MAX_NAME_CHARACTERS).replace(/[\\/?*:[\]]|^'|'$/g, " ").trim() || "Answers";
    return `${DECLARATION}<workbook xmlns="${MAIN}" xmlns:r="${LINKS}"><workbookPr date1904="${isFrom1904 ? 1 : 0}"/>
<bookViews><workbookView/></bookViews><sheets><sheet name="${escaped(name)}" sheetId="1" r:id="rId1"/></sheets></workbook>`;
}

/** @param {Format[]} formats */
function stylesXML(formats) {
    /** @type {(name: string, items: string[]) => string} */
    const list = (name, items) => items.length ? `<${name} count="${items.length}">${items.join("")}</${name}>` : "";
    /** @param {number} id */
    const style = (id, font = 0) => `<xf numFmtId="${id}" fontId="${font}" fillId="0" borderId="0" applyNumberFormat="1" applyFont="1"/>`;
    const ids = formats.map(({ code }, index) => {
        if (typeof code === "string") return FIRST_CUSTOM_FORMAT + index;
        return code > GENERAL && code < FIRST_CUSTOM_FORMAT ? code : GENERAL;
    });
    return [
        `${DECLARATION}<styleSheet xmlns="${MAIN}">`,
        list("numFmts", formats.flatMap(({ code }, index) =>
            typeof code === "string" ? [`<numFmt numFmtId="${ids[index]}" formatCode="${escaped(code)}"/>`] : [])),
        list("fonts", ["", "<b/>"].map(weight => `<font>${weight}<sz val="11"/><name val="Calibri"/></font>`)),
        list("fills", ["none", "gray125"].map(pattern => `<fill><patternFill patternType="${pattern}"/></fill>`)),
        list("borders", ["<border><left/><right/><top/><bottom/><diagonal/></border>"]),
        list("cellStyleXfs", [style(GENERAL)]),
        list("cellXfs", [style(GENERAL), style(GENERAL, 1), ...ids.map(id => style(id))]),
        list("cellStyles", ['<cellStyle name="Normal" xfId="0" builtinId="0"/>']),
        "</styleSheet>",
    ].join("");
}

/**
 * The table's columns in the order of the workbook: the answers follow the last of the user's columns that the prompt names.
 * @param {Results} sample
 */
function columnOrder({ header, new_header: newHeader, prompt_columns: asked, own_columns: ownCount }) {
    const all = [...header, ...newHeader].map((_, index) => index);
    const end = Math.max(-1, ...asked.filter(index => index < ownCount)) + 1 || ownCount;
    return [...all.slice(0, end), ...all.slice(ownCount), ...all.slice(end, ownCount)];
}

/**
 * @param {Results} sample
 * @param {number[]} order
 */
function columnsXML({ header, new_header: newHeader, rows }, order) {
    const lines = [[...header, ...newHeader], ...rows.map(row => [...row.cells, ...row.new_cells])];
    return order.map((column, index) => {
        const longest = Math.max(WIDTH_CHARACTERS.min, ...lines.map(cells => cells[column].length));
        const width = Math.min(longest + WIDTH_CHARACTERS.spare, WIDTH_CHARACTERS.max);
        return `<col min="${index + 1}" max="${index + 1}" width="${width}" customWidth="1"/>`;
    }).join("");
}

/**
 * @param {string[]} cells
 * @param {number} row from 1
 * @param {number[]} order
 * @param {number} ownCount how many of the cells came from a workbook, which has said what is a number
 * @param {CellTypes} types
 */
const rowXML = (cells, row, order, ownCount, types) => `<row r="${row}">${order.map((column, position) => {
    const text = cells[column];
    if (text === "") return "";
    const place = `${columnName(position)}${row}`;
    if (text.length > MAX_CELL_CHARACTERS) {
        throw new Error(
            `Cell ${place} has more than the ${count(MAX_CELL_CHARACTERS)} characters that a workbook holds. Download the CSV.`);
    }
    const { number, format } = types.restore(text, column);
    if (format && column < ownCount) {
        const kind = format.code === BOOLEAN ? 't="b"' : `s="${STYLES.firstFormat + types.formats.indexOf(format)}"`;
        return `<c r="${place}" ${kind}><v>${number}</v></c>`;
    }
    if (row > 1 && column >= ownCount && PLAIN_NUMBER.test(text)) return `<c r="${place}"><v>${text}</v></c>`;
    const style = row === 1 ? STYLES.heading : STYLES.plain;
    return `<c r="${place}" s="${style}" t="inlineStr"><is><t xml:space="preserve">${escaped(text)}</t></is></c>`;
}).join("")}</row>`;

/**
 * @param {ReadableStream<Uint8Array>} body JSON Lines, with an array for each row
 * @param {Results & { cell_types?: string }} sample
 * @param {CellTypes} types
 * @param {(rows: number) => void} onProgress
 */
async function* sheetXML(body, sample, types, onProgress) {
    const order = columnOrder(sample);
    const typedCount = sample.cell_types ? sample.own_columns : 0;
    yield `${DECLARATION}<worksheet xmlns="${MAIN}"><sheetViews><sheetView workbookViewId="0">
<pane ySplit="1" topLeftCell="A2" activePane="bottomLeft" state="frozen"/></sheetView></sheetViews>
<cols>${columnsXML(sample, order)}</cols><sheetData>`;
    const decoder = new TextDecoder();
    let rest = "";
    let rows = 0;
    let characters = 0;
    for await (const piece of piecesOf(body)) {
        const lines = (rest + decoder.decode(piece, { stream: true })).split("\n");
        rest = lines.pop() ?? "";
        const xml = lines.map((line, index) => rowXML(JSON.parse(line), rows + index + 1, order, typedCount, types)).join("");
        rows += lines.length;
        characters += xml.length;
        if (rows > MAX_ROWS || order.length > MAX_COLUMNS || characters > MAX_SHEET_CHARACTERS) {
            throw new Error("This table is too large for a workbook. Download the CSV.");
        }
        onProgress(rows);
        yield xml;
    }
    yield "</sheetData></worksheet>";
}

/**
 * @param {string} batchId
 * @param {number} rowCount of the batch's table
 * @param {(share: number) => void} onProgress
 */
export async function fetchWorkbook(batchId, rowCount, onProgress) {
    const path = `/v1/batches/${batchId}/table`;
    const sample = await read(`${path}?preview=${SAMPLE_ROWS}`);
    const types = readCellTypes(sample.cell_types);
    const body = /** @type {ReadableStream<Uint8Array>} */ ((await call(`${path}?format=jsonl`)).body);
    let writtenRows = 0;
    const workbook = await writeZip({
        "[Content_Types].xml": CONTENT_TYPES,
        "_rels/.rels": linksXML({ officeDocument: "xl/workbook.xml" }),
        "xl/workbook.xml": workbookXML(types),
        "xl/_rels/workbook.xml.rels": linksXML({ worksheet: "worksheets/sheet1.xml", styles: "styles.xml" }),
        "xl/styles.xml": stylesXML(types.formats),
        "xl/worksheets/sheet1.xml": sheetXML(body, sample, types, rows => {
            writtenRows = rows;
            onProgress(Math.min(rows / rowCount, 1));
        }),
    }, `${TYPE}.sheet`);
    // A proxy may end a broken response as if it were whole.
    if (writtenRows <= rowCount) throw new Error("The download broke off. Try again.");
    return workbook;
}
