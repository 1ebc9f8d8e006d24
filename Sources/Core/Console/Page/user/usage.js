// The user's usage, limits and failed requests at this node.

import { columnChart } from "../chart.js";
import { h } from "../dom.js";
import { DASH, compact, count, duration, now, plural, relativeTime } from "../format.js";
import { read, withQuery } from "../node.js";
import { bar, filterForm, section, selectField, table } from "../parts.js";
import { download } from "../snippet.js";
import { startRequests } from "./catalog.js";

const PERIODS = [["7", "7 days"], ["30", "30 days"], ["90", "90 days"]];
const CSV_COLUMNS = ["day", "model", "requests", "failures", "inputTokens", "cachedTokens", "outputTokens"];
const MAX_ROWS = 100_000;
const MAX_ROWS_SHOWN = 100;

const tokens = row => row.inputTokens + row.outputTokens;
const sum = (rows, value) => rows.reduce((total, row) => total + value(row), 0);
const periodOf = query => PERIODS.find(([days]) => days === query.get("days"))?.[0] ?? PERIODS[0][0];
/** The last days in UTC, oldest first. */
const lastDays = length => Array.from({ length }, (_, index) =>
    new Date(now() - (length - 1 - index) * 86_400_000).toISOString().slice(0, 10));

/** RFC 4180. A spreadsheet would run a model's name that looks like a formula, also from a semicolon on. */
const asText = text => text.replace(/(^|;[ "]*)([=+\-@\t\r])/g, "$1'$2");
const csvField = value => typeof value === "number" ? value : `"${asText(value).replaceAll('"', '""')}"`;
const csv = rows => [CSV_COLUMNS, ...rows.map(row => CSV_COLUMNS.map(name => csvField(row[name])))].map(line => `${line.join(",")}\r\n`);

const keyName = (id, keys) => `key ${keys.find(key => key.id === id)?.name ?? id}`;

function limits({ quotas, keys }) {
    const scope = quota => (quota.key ? keyName(quota.key, keys) : quota.subject === "each user" ? "you" : quota.subject)
        + (quota.models.length ? `, with ${quota.models.join(", ")}` : "")
        + (quota.unit === "tokens" && quota.cachedTokenWeight < 1 ? `; a cached token counts ${quota.cachedTokenWeight}` : "");
    return table("Your limits", [
        { title: "Limit", cell: quota => `${count(quota.limit)} ${quota.unit} ${quota.window ? `a ${quota.window}` : "at once"}` },
        { title: "Counts", isWide: true, cell: scope },
        { title: "Left", cell: quota => h("span", { class: "busy" }, bar(quota.remaining / quota.limit), count(quota.remaining)) },
        { title: "Renews", cell: quota =>
            quota.resetSeconds > 0 && quota.remaining < quota.limit ? `in ${duration(Math.ceil(quota.resetSeconds))}` : DASH },
    ], quotas, { isStacked: true, empty: "This node sets no limit for you. A site that runs a model may have its own." });
}

const failureTable = ({ failures, keys }) => table("Your failed requests, the newest first", [
    { title: "When", cell: failure => relativeTime(failure.at) },
    { title: "Model", cell: failure => failure.model },
    { title: "Reason", isWide: true, cell: failure => [failure.reason, h("span", { class: "detail" },
        [failure.status >= 400 && `HTTP ${failure.status}`, failure.key && keyName(failure.key, keys),
            `request ${failure.requestId}`].filter(Boolean).join(", "))] },
], failures, { key: failure => failure.requestId, isStacked: true, empty: "None since this node started." });

function history({ rows, days }) {
    if (!rows.length) return h("p", { class: "none" }, "You sent no request in this period.");
    const byDay = Map.groupBy(rows, row => row.day);
    return [
        h("p", {}, `${plural(sum(rows, row => row.requests), "request")}, ${compact(sum(rows, tokens))} tokens. Days are in UTC.`),
        h("div", { class: "scroll days", tabindex: 0 },
            columnChart(days.map(day => ({ name: day.slice(5), value: sum(byDay.get(day) ?? [], tokens) })), "tokens")),
        h("p", { class: "buttons" }, h("button", {
            type: "button", onclick: () => download("usage.csv", new Blob(csv(rows), { type: "text/csv" })),
        }, "Download as CSV")),
        table("Usage by day and model", [
            { title: "Day", cell: row => row.day },
            { title: "Model", cell: row => row.model },
            { title: "Requests", isNumber: true, cell: row => count(row.requests) },
            { title: "Failed", isNumber: true, cell: row => count(row.failures) },
            { title: "Input tokens", isNumber: true, cell: row => count(row.inputTokens) },
            { title: "Output tokens", isNumber: true, cell: row => count(row.outputTokens) },
        ], rows.slice(0, MAX_ROWS_SHOWN), { isStacked: true }),
        rows.length > MAX_ROWS_SHOWN && h("p", { class: "muted" }, `The CSV file has all ${count(rows.length)} rows.`),
    ];
}

export const usage = {
    title: "Usage",
    every: 15,
    async load({ query }) {
        const days = lastDays(Number(periodOf(query)));
        const [{ rows }, { quotas }, { failures }, { data: keys }] = await Promise.all([
            read(withQuery("/v1/usage", { by: "day,model", since: days[0], limit: MAX_ROWS })),
            read("/v1/quotas"), read("/v1/usage/failures"),
            // A login by a key may not list keys.
            read("/v1/keys").catch(() => ({ data: [] })),
        ]);
        return {
            rows: rows.toSorted((a, b) => b.day.localeCompare(a.day) || tokens(b) - tokens(a)), days, quotas, keys,
            failures: failures.filter(failure => !startRequests().includes(failure.requestId)),
        };
    },
    view: (data, { query }) => [
        h("h1", { tabindex: -1 }, "Usage and limits"),
        h("p", { class: "lead" }, "What you and your keys sent to this address."),
        data && [
            section("Limits", limits(data)),
            section("Tokens per day", filterForm("#/usage", selectField("Period", "days", PERIODS, periodOf(query))), history(data)),
            section("Failed requests", failureTable(data)),
        ],
    ],
};
