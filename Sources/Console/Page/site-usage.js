// What this site has served for each other site, and received from it.

import { h } from "./dom.js";
import { curves } from "./chart.js";
import { count } from "./format.js";
import { link, section, table } from "./parts.js";
import { download } from "./snippet.js";

const DAY_MILLISECONDS = 86_400_000;
const DIRECTIONS = ["served", "received"];
const CSV_COLUMNS = ["day", "site", "direction", "requests", "failures", "inputTokens", "outputTokens", "cachedTokens"];

const tokens = row => row.inputTokens + row.outputTokens;
const total = (rows, direction, value) => rows.reduce((sum, row) => sum + (row.direction === direction ? value(row) : 0), 0);

/** Columns for rows of the form `[name, rows]`. */
const AMOUNTS = DIRECTIONS.flatMap(direction => [
    { title: `Requests ${direction}`, isNumber: true, cell: ([, rows]) => count(total(rows, direction, row => row.requests)) },
    { title: `Tokens ${direction}`, isNumber: true, cell: ([, rows]) => count(total(rows, direction, tokens)) },
]);

function everyDay({ firstDay, lastDay }) {
    const first = Date.parse(firstDay);
    const length = (Date.parse(lastDay) - first) / DAY_MILLISECONDS + 1;
    return Array.from({ length }, (_, index) => new Date(first + index * DAY_MILLISECONDS).toISOString().slice(0, 10));
}

/** The same file as `meshnode usage sites --csv`. Days and names of sites need no quotes. */
function save({ rows, firstDay, lastDay }) {
    const lines = [CSV_COLUMNS, ...rows.map(row => CSV_COLUMNS.map(name => row[name]))].map(cells => `${cells.join(",")}\r\n`);
    download(`usage-sites-${firstDay}-${lastDay}.csv`, new Blob(lines, { type: "text/csv" }));
}

function daily(usage, site, rows) {
    const byDay = Map.groupBy(rows, row => row.day);
    const days = everyDay(usage);
    const series = DIRECTIONS.map(name => ({ name, values: days.map(day => total(byDay.get(day) ?? [], name, tokens)) }));
    return section(`Each day with ${site}`, curves(days, series, "tokens a day"),
        table(`Usage with ${site}, the latest day first`, [{ title: "Day (UTC)", cell: ([day]) => day }, ...AMOUNTS],
            [...byDay].reverse(), { key: ([day]) => day }));
}

/**
 * @param {object} usage the response of `/mesh/usage/sites`
 * @param {URLSearchParams} query its `with` names the site whose days are shown
 */
export function siteUsage(usage, query) {
    const missing = usage.nodes.filter(node => node.problem);
    if (!usage.rows.length && !missing.length) return null;
    const sites = [...Map.groupBy(usage.rows, row => row.site)].sort(([a], [b]) => a.localeCompare(b));
    const chosen = sites.find(([site]) => site === query.get("with")) ?? sites[0];
    const choose = site => link(`#/usage?${new URLSearchParams({ ...Object.fromEntries(query), with: site })}`, site);
    return [
        section("Give and take",
            h("p", { class: "muted" }, `What this site served for other sites and received from them, ${usage.firstDay} to ${usage.lastDay}.`),
            missing.map(({ node, problem }) => h("p", { class: "problem" }, `${node} is not counted: ${problem}`)),
            table("Usage with each other site", [{ title: "Site", cell: ([site]) => choose(site) }, ...AMOUNTS], sites, { key: ([site]) => site }),
            h("p", {}, h("button", { type: "button", onclick: () => save(usage) }, "Download CSV"))),
        chosen && daily(usage, ...chosen),
    ];
}
