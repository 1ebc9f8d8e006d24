// Says where the table differs from what a spreadsheet shows of the sheet, and asks about hidden rows.

import { h } from "../../dom.js";
import { plural } from "../../format.js";
import { columnName } from "./sheet.js";

const MAX_PLACES = 8;

/**
 * @param {number[]} places
 * @param {(place: number) => string | number} nameOf
 */
const listOf = (places, nameOf) => places.slice(0, MAX_PLACES).map(nameOf).join(", ") + (places.length > MAX_PLACES ? ", …" : "");

/**
 * @param {import("../table.js").Part} part
 * @param {boolean} isBusy
 * @param {(index: number) => unknown} readSheet
 */
export function sheetNotes({ sheets, sheet: index = -1 }, isBusy, readSheet) {
    const sheet = sheets?.[index];
    if (!sheet?.survey) return null;
    const { survey: { hiddenRows, hiddenColumns, merged }, keepsHidden } = sheet;
    // Both buttons stay in place, so that a double click cannot make the other choice.
    /** @type {(text: string, keeps: boolean) => Node} */
    const choice = (text, keeps) => h("button", {
        type: "button", disabled: isBusy, class: keeps === keepsHidden && "strong",
        "aria-pressed": String(keeps === keepsHidden),
        onclick() {
            sheet.keepsHidden = keeps;
            readSheet(index);
        },
    }, text);
    const effect = keepsHidden ? "Hidden rows go to the model too." : "Hidden rows stay on this computer, and are not in the result.";
    return h("div", { "data-key": "sheet notes" },
        hiddenRows.length > 0 && h("div", { class: "notice", role: "status" },
            `This sheet hides ${plural(hiddenRows.length, "row")} (number ${listOf(hiddenRows, row => row + 1)}). `,
            "Should hidden rows go to the model?",
            h("p", { class: "buttons" }, choice("Leave hidden rows out", false), choice("Include hidden rows", true)),
            keepsHidden !== undefined && effect),
        hiddenColumns.length > 0 && h("p", { class: "muted" },
            `The table includes ${plural(hiddenColumns.length, "hidden column")} (${listOf(hiddenColumns, columnName)}). `
            + "The model gets only the columns that the prompt names."),
        merged.length > 0 && h("p", { class: "muted" }, "Each row of a merged cell gets that cell's value."));
}
