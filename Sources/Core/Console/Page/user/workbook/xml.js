// Reads XML as a stream. The browser's parser would hold a whole sheet in memory, and block the page meanwhile.

import { TooLarge } from "./zip.js";

/** @typedef {{ name: string, attributes: string, text: string, children: Tag[] }} Tag An element. Its name has no prefix. */

const MAX_ELEMENT_CHARACTERS = 16_000_000;
const MAX_TOKEN_CHARACTERS = 2_000_000;
const MAX_DEPTH = 64;
/** Deeper elements have the same names for other things, such as the `row` at which a button is drawn. */
const MAX_WANTED_DEPTH = 2;
/** Text, and then a tag, literal text, a comment or an instruction. A DOCTYPE, whose entities could expand without limit, is none. */
const TOKEN = new RegExp(String.raw`([^<]*)<(?:(/?)(?:[\w.-]+:)?([^\s<>/!?:]+)((?:[\s/][^<>"']*(?:(?:"[^"]*"|'[^']*')[^<>"']*)*)?)>`
    + String.raw`|!\[CDATA\[(.*?)\]\]>|!--.*?-->|\?.*?\?>)`, "sy");
/** @type {Record<string, string>} */
const ENTITIES = { lt: "<", gt: ">", amp: "&", quot: '"', apos: "'" };
/** @type {Record<string, RegExp>} */
const attributePatterns = {};

/** @param {string} text */
const decoded = text => !/[&\r]/.test(text) ? text : text.replace(/\r\n?/g, "\n")
    .replace(/&(?:(lt|gt|amp|quot|apos)|#(x[\da-fA-F]+|\d+));/g,
        (_, name, code) => name ? ENTITIES[name] : String.fromCodePoint(Number(`0${code}`)));

/**
 * @param {Tag} tag
 * @param {string} name without its prefix
 */
export function attribute(tag, name) {
    attributePatterns[name] ??= new RegExp(
        String.raw`^(?:[^"']*(?:"[^"]*"|'[^']*'))*?\s+(?:(?!xmlns:)[\w.-]+:)?${name}\s*=\s*(["'])(.*?)\1`, "s");
    const match = attributePatterns[name].exec(tag.attributes);
    return match ? decoded(match[2]) : undefined;
}

/** @param {string | undefined} value */
export const isTrue = value => value === "1" || value === "true";

/**
 * @param {Tag} tag
 * @param {string} name
 */
export const child = (tag, name) => tag.children.find(entry => entry.name === name);

/** @param {Uint8Array} start a byte order mark, or `<` */
function encodingOf([first, second]) {
    if (first === 0xfe || first === 0) return "utf-16be";
    return first === 0xff || second === 0 ? "utf-16le" : "utf-8";
}

/** Collects the elements that have one of some names, with all that is in them. */
class Collector {
    /** @type {Tag[]} */
    open = [];
    /** Where the wanted element is in `open`, or -1. */
    wantedDepth = -1;
    wantedCharacters = 0;

    /** @param {string[]} names */
    constructor(names) {
        this.names = names;
    }

    /**
     * Returns the wanted element that a token completes.
     * @param {string[]} match of `TOKEN`
     */
    take(match) {
        const parent = this.wantedDepth >= 0 ? this.open[this.open.length - 1] : null;
        const { 0: token, 1: text, 2: endMark, 3: name, 4: attributes, 5: literal } = match;
        this.wantedCharacters = parent ? this.wantedCharacters + token.length : 0;
        if (this.wantedCharacters > MAX_ELEMENT_CHARACTERS || this.open.length > MAX_DEPTH) throw new TooLarge();
        if (parent && (text || literal)) parent.text += decoded(text) + (literal ?? "");
        if (!name) return null;
        if (!endMark) {
            const tag = { name, attributes, text: "", children: [] };
            if (parent) parent.children.push(tag);
            else if (this.open.length <= MAX_WANTED_DEPTH && this.names.includes(name)) this.wantedDepth = this.open.length;
            this.open.push(tag);
            if (!attributes.endsWith("/")) return null;
        }
        const closed = this.open.pop();
        if (closed?.name !== name) throw new SyntaxError();
        if (this.open.length !== this.wantedDepth) return null;
        this.wantedDepth = -1;
        return closed;
    }
}

/**
 * The elements that have one of these names. Throws if the XML is not well-formed.
 * @param {AsyncIterable<Uint8Array>} pieces
 * @param {string[]} names
 */
export async function* elementsOf(pieces, names) {
    const collector = new Collector(names);
    const token = new RegExp(TOKEN);
    let decoder;
    let rest = "";
    for await (const piece of pieces) {
        decoder ??= new TextDecoder(encodingOf(piece));
        rest += decoder.decode(piece, { stream: true });
        let end = 0;
        for (let match = token.exec(rest); match; match = token.exec(rest)) {
            end = token.lastIndex;
            const element = collector.take(match);
            if (element) yield element;
        }
        rest = rest.slice(end);
        if (rest.length > MAX_TOKEN_CHARACTERS) throw new TooLarge();
    }
    if (collector.open.length || rest.trim()) throw new SyntaxError();
}
