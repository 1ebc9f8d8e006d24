// Formats numbers and times for display. Unknown values are shown as a dash.

import { h } from "./dom.js";

let clockOffset = 0;
/** The node's clock, milliseconds since 1970: the browser's clock may be wrong. */
export const now = () => Date.now() + clockOffset;

export function setClock(time) {
    clockOffset = Date.parse(time) - Date.now();
}

export const DASH = "–";
const isKnown = value => value !== null && value !== undefined;

const NUMBER = new Intl.NumberFormat("en");
const SHORT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

export const count = value => isKnown(value) ? NUMBER.format(value) : DASH;
export const compact = value => isKnown(value) ? SHORT.format(value) : DASH;
export const plural = (number, one, several = `${one}s`) => `${count(number)} ${number === 1 ? one : several}`;

/** `0.4 ms`, `3.2 s`, `5 min`, `2 h`, `6 days`. */
export function duration(seconds) {
    if (!isKnown(seconds)) return DASH;
    if (seconds < 1) return `${Number((seconds * 1000).toPrecision(2))} ms`;
    if (seconds < 90) return `${seconds < 10 ? Math.round(seconds * 10) / 10 : Math.round(seconds)} s`;
    if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
    if (seconds < 172_800) return `${Math.round(seconds / 3600)} h`;
    return `${Math.round(seconds / 86_400)} days`;
}

const secondsUntil = time => (Date.parse(time) - now()) / 1000;

/** `3 min ago`, or `in 5 days`; the time itself, in UTC, shows on hover. */
export function relativeTime(time) {
    if (!time) return DASH;
    const seconds = secondsUntil(time);
    const text = seconds > 1 ? `in ${duration(seconds)}` : seconds > -1 ? "now" : `${duration(-seconds)} ago`;
    return h("time", { datetime: time, title: utc(time) }, text);
}

export const utc = time => `${time.slice(0, 10)} ${time.slice(11, 19)} UTC`;
const LOCAL = new Intl.DateTimeFormat("en-GB", {
    weekday: "short", day: "numeric", month: "short", year: "numeric", hour: "2-digit", minute: "2-digit", timeZoneName: "short",
});
/** When maintenance is, in the reader's time zone. */
export const period = ({ from, until }) =>
    `from ${LOCAL.format(new Date(from))} until ${until ? LOCAL.format(new Date(until)) : "further notice"}`;
const isToday = time => time.slice(0, 10) === new Date(now()).toISOString().slice(0, 10);
/** The time of day, preceded by the date if it is not today. */
export const clock = time => h("time", { datetime: time, title: utc(time) },
    isToday(time) ? time.slice(11, 19) : `${time.slice(5, 10)} ${time.slice(11, 16)}`);
export const hoursSince = time => time ? -secondsUntil(time) / 3600 : Infinity;
