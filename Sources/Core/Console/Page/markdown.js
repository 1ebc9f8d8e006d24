// The part of Markdown that answers use: code, lists, tables, quotes, headings and emphasis. It builds elements, never markup, so HTML,
// links and images stay text.

import { h } from "./dom.js";

/**
 * @typedef {{ codeBlock: (text: string) => Node, depth: number }} Context
 * @typedef {(lines: string[], start: number, context: Context) => [Node, number] | null} BlockReader
 *     If its kind of block begins at `start`, it returns the element and the index of the next line.
 */

const MAX_DEPTH = 8;
const FENCE = /^(\s*)(`{3,}|~{3,})[^`]*$/;
const HEADING = /^ {0,3}#{1,6} +(.*)/;
const RULE = /^ {0,3}([-*_])(?: *\1){2,} *$/;
const QUOTE = /^ {0,3}> ?/;
const ITEM = /^(\s*)(?:[-*+]|(\d{1,9})[.)]) +/;
const DIVIDER = /^:?-+:?$/;

/** Each span is bounded, so that a text full of unclosed marks costs little. A mark within a word, as in `a*b*c`, is none. */
const SPAN = new RegExp([
    /\\(?<escaped>[*_`|~])/,
    /(?<ticks>`{1,3})(?<code>[^`].{0,1000}?)\k<ticks>/,
    /\*\*\*(?<both>[^\s*].{0,1000}?)(?<!\s)\*\*\*/,
    /(?<!\w)\*\*(?<strong>[^\s*].{0,1000}?)(?<!\s)\*\*(?!\*)/,
    /(?<![\w*])\*(?<em>[^\s*][^*\n]{0,1000})(?<!\s)\*(?![\w*])/,
    /(?<!\w)_(?<underscored>[^\s_][^_\n]{0,1000})(?<!\s)_(?!\w)/,
    /~~(?<del>\S.{0,1000}?)~~/,
].map(pattern => pattern.source).join("|"), "g");

/**
 * @param {string} text
 * @returns {(Node | string)[]}
 */
function inline(text, depth = 0) {
    if (depth > MAX_DEPTH) return [text];
    const parts = [];
    let position = 0;
    for (const match of text.matchAll(SPAN)) {
        const { escaped, code, both, strong, em, underscored, del } = match.groups ?? {};
        const start = match.index ?? 0;
        const inner = () => inline(both ?? strong ?? em ?? underscored ?? del, depth + 1);
        parts.push(text.slice(position, start));
        if (escaped) parts.push(escaped);
        else if (code) parts.push(h("code", {}, code));
        else if (both) parts.push(h("strong", {}, h("em", {}, inner())));
        else parts.push(h(strong ? "strong" : del ? "del" : "em", {}, inner()));
        position = start + match[0].length;
    }
    return [...parts, text.slice(position)];
}

/** @param {string} line */
const indentOf = line => line.length - line.trimStart().length;
/**
 * @param {string} line
 * @param {number} width
 */
const outdent = (line, width) => line.slice(Math.min(width, indentOf(line)));
/** @param {string} line */
const cellsOf = line => line.trim().replace(/^\||\|$/g, "").split(/(?<!\\)\|/).map(cell => cell.trim());

/**
 * The index of the first line from `start` on that does not belong.
 * @param {string[]} lines
 * @param {number} start
 * @param {(line: string, index: number) => unknown} belongs
 */
function endOf(lines, start, belongs) {
    let index = start;
    while (index < lines.length && belongs(lines[index], index)) index += 1;
    return index;
}

/** @type {BlockReader} */
function code(lines, start, { codeBlock }) {
    const [, indent, fence] = lines[start].match(FENCE) ?? [];
    if (!fence) return null;
    const end = endOf(lines, start + 1, line => !(line.trim().startsWith(fence) && /^[`~]+$/.test(line.trim())));
    return [codeBlock(lines.slice(start + 1, end).map(line => outdent(line, indent.length)).join("\n")), end + 1];
}

/** @type {BlockReader} */
function heading(lines, start) {
    const text = lines[start].match(HEADING)?.[1];
    return text ? [h("p", { dir: "auto" }, h("strong", {}, inline(text))), start + 1] : null;
}

/** @type {BlockReader} */
const rule = (lines, start) => RULE.test(lines[start]) ? [h("hr"), start + 1] : null;

/** @type {BlockReader} */
function quote(lines, start, context) {
    const end = endOf(lines, start, line => QUOTE.test(line));
    if (end === start) return null;
    return [h("blockquote", {}, blocks(lines.slice(start, end).map(line => line.replace(QUOTE, "")), context)), end];
}

/**
 * @param {string[]} lines
 * @param {number} start
 */
const beginsTable = (lines, start) => lines[start].includes("|") && lines[start + 1]?.includes("|")
    && cellsOf(lines[start + 1]).every(cell => DIVIDER.test(cell));

/** @type {BlockReader} */
function table(lines, start) {
    if (!beginsTable(lines, start)) return null;
    const end = endOf(lines, start + 2, line => line.includes("|"));
    /** @type {(line: string, name: string) => Node} */
    const row = (line, name) => h("tr", {}, cellsOf(line).map(cell => h(name, { dir: "auto" }, inline(cell))));
    return [h("div", { class: "scroll", tabindex: 0 }, h("table", {},
        h("thead", {}, row(lines[start], "th")), h("tbody", {}, lines.slice(start + 2, end).map(line => row(line, "td"))))), end];
}

/** @type {BlockReader} */
function list(lines, start, context) {
    const [, indent, number] = lines[start].match(ITEM) ?? [];
    if (indent === undefined) return null;
    const items = [];
    let index = start;
    while (index < lines.length) {
        const [marker, , ownNumber] = lines[index].match(ITEM) ?? [];
        if (!marker || !ownNumber !== !number || RULE.test(lines[index])) break;
        const end = endOf(lines, index + 1, line => !line.trim() || indentOf(line) > indent.length + 1);
        const content = [lines[index].slice(marker.length), ...lines.slice(index + 1, end).map(line => outdent(line, marker.length))];
        items.push(h("li", {}, blocks(content, context)));
        index = end;
    }
    return [h(number ? "ol" : "ul", { start: number, dir: "auto" }, items), index];
}

/**
 * @param {string[]} lines
 * @param {number} start
 * @returns {[Node, number]}
 */
function paragraph(lines, start) {
    /** @type {(line: string, index: number) => unknown} */
    const continues = (line, index) => line.trim() && !beginsTable(lines, index)
        && ![FENCE, HEADING, RULE, QUOTE, ITEM].some(pattern => pattern.test(line));
    const end = endOf(lines, start + 1, continues);
    return [h("p", { dir: "auto" }, inline(lines.slice(start, end).join("\n"))), end];
}

/**
 * @param {string[]} lines
 * @param {Context} outer
 * @returns {Node[]}
 */
function blocks(lines, outer) {
    const context = { ...outer, depth: outer.depth + 1 };
    const kinds = context.depth > MAX_DEPTH ? [] : [code, heading, rule, quote, table, list];
    const elements = [];
    let index = endOf(lines, 0, line => !line.trim());
    while (index < lines.length) {
        let found = null;
        for (const kind of kinds) found ??= kind(lines, index, context);
        const [element, next] = found ?? paragraph(lines, index);
        elements.push(element);
        index = endOf(lines, next, line => !line.trim());
    }
    return elements;
}

/**
 * @param {string} text
 * @param {Context["codeBlock"]} codeBlock makes the element for the text between two fences
 */
export const markdown = (text, codeBlock) => blocks(text.split(/\r?\n/), { codeBlock, depth: 0 });
