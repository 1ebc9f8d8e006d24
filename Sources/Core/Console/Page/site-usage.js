// What this site has served for each other site, and received from it.

import { h } from "./dom.js";
import { curves } from "./chart.js";
import { count } from "./format.js";
import { link, section, table } from "./parts.js";
import { download } from "./snippet.js";

const DAY_MILLISECONDS = 86_400_000;
const DIRECTIONS = ["served", "received"];
/** @type {(keyof Row)[]} */
const CSV_COLUMNS = ["day", "site", "direction", "requests", "failures", "inputTokens", "outputTokens", "cachedTokens"];

/**
 * @typedef {{ day: string, site: string, direction: string, requests: number, failures: number, inputTokens: number,
 *     outputTokens: number, cachedTokens: number }} Row
 * @typedef {{ firstDay: string, lastDay: string, nodes: { node: string, problem?: string }[], rows: Row[] }} Usage
 * @typedef {[name: string, rows: Row[]]} Group the rows of one day or one site
 */

/** @param {Row} row */
const tokens = row => row.inputTokens + row.outputTokens;

/** @type {(rows: Row[], direction: string, value: (row: Row) => number) => number} */
const total = (rows, direction, value) => rows.reduce((sum, row) => sum + (row.direction === direction ? value(row) : 0), 0);

/** @param {Group} group */
const nameOf = ([name]) => name;

/** @type {(rows: Row[], field: "day" | "site") => Group[]} */
const groups = (rows, field) => [...new Set(rows.map(row => row[field]))].map(name => [name, rows.filter(row => row[field] === name)]);

/** @type {{ title: string, isNumber: boolean, cell: (group: Group) => string }[]} */
const AMOUNTS = DIRECTIONS.flatMap(direction => [
    { title: `Requests ${direction}`, isNumber: true, cell: ([, rows]) => count(total(rows, direction, row => row.requests)) },
    { title: `Tokens ${direction}`, isNumber: true, cell: ([, rows]) => count(total(rows, direction, tokens)) },
]);

/** @param {Usage} usage */
function everyDay({ firstDay, lastDay }) {
    const first = Date.parse(firstDay);
    const length = (Date.parse(lastDay) - first) / DAY_MILLISECONDS + 1;
    return Array.from({ length }, (_, index) => new Date(first + index * DAY_MILLISECONDS).toISOString().slice(0, 10));
}

/**
 * The same file as `meshnode usage sites --csv`. Days and names of sites need no quotes.
 *
 * @param {Usage} usage
 */
function save({ rows, firstDay, lastDay }) {
    const lines = [CSV_COLUMNS, ...rows.map(row => CSV_COLUMNS.map(name => row[name]))].map(cells => `${cells.join(",")}\r\n`);
    download(`usage-sites-${firstDay}-${lastDay}.csv`, new Blob(lines, { type: "text/csv" }));
}

/**
 * @param {Usage} usage
 * @param {Group} group
 */
function daily(usage, [site, rows]) {
    const byDay = new Map(groups(rows, "day"));
    const days = everyDay(usage);
    const series = DIRECTIONS.map(name => ({ name, values: days.map(day => total(byDay.get(day) ?? [], name, tokens)) }));
    return section(`Each day with ${site}`, curves(days, series, "tokens a day"),
        table(`Usage with ${site}, the latest day first`, [{ title: "Day (UTC)", cell: nameOf }, ...AMOUNTS],
            [...byDay].reverse(), { key: nameOf }));
}

/**
 * @param {Usage} usage the response of `/mesh/usage/sites`
 * @param {URLSearchParams} query its `with` names the site whose days are shown
 */
export function siteUsage(usage, query) {
    const missing = usage.nodes.filter(node => node.problem);
    if (!usage.rows.length && !missing.length) return null;
    const sites = groups(usage.rows, "site").sort(([a], [b]) => a.localeCompare(b));
    const chosen = sites.find(([site]) => site === query.get("with")) ?? sites[0];
    /** @param {Group} group */
    const choose = ([site]) => link(`#/usage?${new URLSearchParams({ ...Object.fromEntries(query), with: site })}`, site);
    return [
        section("Give and take",
            h("p", { class: "muted" }, `What this site served for other sites and received from them, ${usage.firstDay} to ${usage.lastDay}.`),
            missing.map(({ node, problem }) => h("p", { class: "problem" }, `${node} is not counted: ${problem}`)),
            table("Usage with each other site", [{ title: "Site", cell: choose }, ...AMOUNTS], sites, { key: nameOf }),
            h("p", {}, h("button", { type: "button", onclick: () => save(usage) }, "Download CSV"))),
        chosen && daily(usage, chosen),
    ];
}
