// Number formats (ECMA-376, part 1, section 18.8.31): the text that a model gets for a number, and the way back.
// Dates are written as in ISO 8601. Other numbers keep their units and all their digits.

/**
 * @typedef {{ isFrom1904: boolean, hasDecimalComma: boolean }} Conventions
 * @typedef {{ write: (number: number) => string, read: (text: string) => number }} Notation
 * @typedef {string | number} Code The text of a format, or the number of a built-in one.
 * @typedef {Notation & { code: Code, decimals: number, tolerance: number }} Format `read` gives NaN for a text that `write` cannot
 *     give. A text stands for the numbers that differ from its own by at most `tolerance`.
 */

export const GENERAL = 0;
/** Stands for the type of TRUE and FALSE, which has no format in a workbook. */
export const BOOLEAN = -1;
/** A spreadsheet keeps this many digits of a number. */
const DIGITS = 15;
const MAX_CODE_CHARACTERS = 255;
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
    [1, 1, "0"], [2, 2, "0.00"], [3, 3, "0"], [4, 4, "0.00"], [9, 9, "0%"], [10, 10, "0.00%"], [14, 16, "d"], [17, 17, "m y"],
    [18, 21, "h"], [22, 22, "d h"], [27, 31, "d"], [32, 33, "h"], [34, 36, "d"], [37, 38, "0"], [39, 40, "0.00"], [45, 45, "s"],
    [46, 46, "[h]"], [47, 47, "s.0"], [50, 58, "d"],
];
const TOKEN = /"[^"]*"|[\\_*].|\[[^\]]*\]|general|e[+-]|\/\d+|./gisu;
const PLACEHOLDER = /^([0#?@.,]|general|\/\d+)$/i;

/** @param {number} number */
const rounded = number => Number(number.toPrecision(DIGITS));

/**
 * What a token shows. Colours, conditions and padding show nothing.
 * @param {string} token
 */
function literalOf(token) {
    if (token.startsWith('"')) return token.slice(1, -1);
    if (token.startsWith("\\")) return token.slice(1);
    if (token.startsWith("[$")) return token.slice(2, -1).split("-")[0];
    return /^[[_*]/.test(token) ? "" : token;
}

/**
 * @param {string} symbols a format without its literal text
 * @param {boolean} isDuration
 * @param {Conventions} conventions
 * @returns {Notation}
 */
function dateNotation(symbols, isDuration, { isFrom1904 }) {
    const showsTime = isDuration || /[hs]/i.test(symbols);
    const showsDate = !isDuration && (/[dy]/i.test(symbols) || !showsTime);
    const hidesDay = !showsTime && /y/i.test(symbols) && !/d/i.test(symbols);
    const stepMilliseconds = symbols.includes(".0") ? 1 : 1000;
    const epoch = isFrom1904 ? UNIX_EPOCH_DAYS.from1904 : UNIX_EPOCH_DAYS.from1900;
    /** @param {number} days */
    const toDate = days => new Date(Math.round(days * DAY_SECONDS * 1000 / stepMilliseconds) * stepMilliseconds);
    /** @param {Date} date */
    const toText = date => date.toISOString().replace(/(\.000)?Z/, "");
    return {
        write(days) {
            if (isDuration || !showsDate && days < 1) {
                const elapsed = toDate(days);
                return String(Math.floor(elapsed.getTime() / 3_600_000)).padStart(2, "0") + toText(elapsed).replace(/^[^:]*/, "");
            }
            const [date, time] = toText(toDate(days - epoch + (!isFrom1904 && days < FALSE_LEAP_DAY ? 1 : 0))).split("T");
            if (hidesDay) return date.slice(0, /m/i.test(symbols) ? "yyyy-mm".length : "yyyy".length);
            return showsTime || time !== "00:00:00" ? `${date} ${time}` : date;
        },
        read(text) {
            if (/^\d+:/.test(text)) return text.split(":").reduce((sum, part) => sum * 60 + Number(part), 0) / DAY_SECONDS;
            const days = Date.parse(text.includes(" ") ? `${text.replace(" ", "T")}Z` : text) / 1000 / DAY_SECONDS + epoch;
            return !isFrom1904 && days < FALSE_LEAP_DAY + 1 ? days - 1 : days;
        },
    };
}

/**
 * Puts digits into a pattern such as `000-00-0000`, from the right.
 * @param {string[]} pattern
 * @param {number} number
 */
function fillPattern(pattern, number) {
    const digits = [...String(number)];
    const filled = [...pattern].reverse()
        .map(token => PLACEHOLDER.test(token) ? digits.pop() ?? (token === "0" ? "0" : "") : literalOf(token));
    return digits.join("") + filled.reverse().join("");
}

/**
 * How one section of a format writes a number without its sign.
 * @param {string[]} tokens
 * @param {Conventions} conventions
 * @returns {Notation}
 */
function numberNotation(tokens, { hasDecimalComma }) {
    const places = tokens.map(token => PLACEHOLDER.test(token));
    if (!places.includes(true)) return { write: () => tokens.map(literalOf).join("").trim(), read: () => NaN };
    const start = places.indexOf(true);
    const end = places.lastIndexOf(true) + 1;
    const prefix = tokens.slice(0, start).map(literalOf).join("").trimStart();
    const suffix = tokens.slice(end).map(literalOf).join("").trimEnd();
    const pattern = tokens.slice(start, end);
    const isPattern = /^[0#][0#\\"() -]*$/.test(pattern.join("")) && /^0|-/.test(pattern.join(""));
    // As in `0.0,," M"`. Without a unit, the scaled number would mislead.
    const thousands = suffix ? pattern.join("").match(/,*$/)?.[0].length ?? 0 : 0;
    const scale = (tokens.includes("%") ? 100 : 1) / 1000 ** thousands;
    return {
        write(number) {
            const scaled = rounded(number * scale);
            if (isPattern && Number.isSafeInteger(scaled)) return prefix + fillPattern(pattern, scaled) + suffix;
            return prefix + String(scaled).replace(".", hasDecimalComma ? "," : ".") + suffix;
        },
        read(text) {
            const digits = text.slice(prefix.length, text.length - suffix.length).replace(",", ".");
            return rounded(Number(isPattern && !/[.e]/.test(digits) ? digits.replace(/\D/g, "") : digits) / scale);
        },
    };
}

/**
 * A format has up to three sections for numbers: positive, negative and zero, or by conditions such as `[<1000]`.
 * @param {string[][]} sections
 * @param {Conventions} conventions
 * @returns {(Notation & { applies: (number: number) => boolean })[]} in the order in which they are tried
 */
function sectionNotations(sections, conventions) {
    const conditions = sections.map(tokens => tokens.join("").match(/\[([<>=]+)(-?[\d.]+)\]/));
    const hasConditions = conditions.some(Boolean);
    /** @param {string[]} tokens */
    const wordsOf = tokens => tokens.filter(token => !PLACEHOLDER.test(token)).map(literalOf).join("").replace(/\P{L}/gu, "");
    const notations = sections.flatMap((tokens, index) => {
        const words = wordsOf(tokens);
        const isForSign = !hasConditions && index > 0;
        // Brackets, colours and dashes say less than a minus or a zero.
        if (isForSign && (!words || words === wordsOf(sections[0]))) return [];
        if (!words && !tokens.some(token => PLACEHOLDER.test(token))) return [];
        const [, signs, limit] = conditions[index] ?? ["", isForSign ? "<="[index - 1] : "<=>", "0"];
        const { write, read } = numberNotation(tokens, conventions);
        return [{
            applies: (/** @type {number} */ number) => signs.includes("<=>"[Math.sign(number - Number(limit)) + 1]),
            write: (/** @type {number} */ number) => (number < 0 && !isForSign ? "-" : "") + write(Math.abs(number)),
            read: (/** @type {string} */ text) => read(text.replace(/^-/, "")) * (isForSign || text.startsWith("-") ? -1 : 1),
        }];
    });
    return hasConditions ? notations : notations.reverse();
}

/**
 * @param {Code} code
 * @param {Conventions} conventions
 * @returns {Format}
 */
export function parseFormat(code, conventions) {
    if (code === BOOLEAN) {
        const read = (/** @type {string} */ text) => /^(TRUE|FALSE)$/.test(text) ? Number(text === "TRUE") : NaN;
        return { code, decimals: 0, tolerance: 0, write: number => number ? "TRUE" : "FALSE", read };
    }
    const text = typeof code === "string" ? code
        : BUILT_IN_FORMATS.find(([first, last]) => first <= code && code <= last)?.[2] ?? "General";
    if (!text || text.length > MAX_CODE_CHARACTERS) return parseFormat(GENERAL, conventions);
    /** @type {string[][]} */
    const sections = [[]];
    for (const token of text.match(TOKEN) ?? []) {
        if (token === ";") sections.push([]);
        else sections[sections.length - 1].push(token);
    }
    const symbols = sections[0].filter(token => token.length === 1).join("");
    const isDuration = /\[(h+|m+|s+)\]/i.test(text);
    const isDate = isDuration || /[dyhms]/i.test(symbols) && !/[0#]/.test(symbols.replace(/\.0+/, ""));
    const isDay = (/** @type {number} */ number) => number >= 0 && number <= LAST_DAY;
    const notations = isDate ? [{ ...dateNotation(symbols, isDuration, conventions), applies: isDay }]
        : sectionNotations(sections.slice(0, 3).filter((tokens, index) => index === 0 || !tokens.includes("@")), conventions);
    notations.push(...sectionNotations([["General"]], conventions));
    /** @param {number} number */
    const write = number => notations.find(({ applies }) => applies(number))?.write(number) ?? "";
    return {
        code, write, tolerance: isDate ? 1 / DAY_SECONDS : 0,
        decimals: symbols.includes("0") ? symbols.match(/\.([0#?]*)/)?.[1].length ?? 0 : DIGITS,
        read(cell) {
            for (const { read } of notations) {
                const number = read(cell);
                if (Number.isFinite(number) && write(number) === cell) return number;
            }
            return NaN;
        },
    };
}
