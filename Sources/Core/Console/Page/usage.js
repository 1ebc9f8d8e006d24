// Usage page: consumption and remaining quotas.

import { h } from "./dom.js";
import { columnChart } from "./chart.js";
import { compact, count, duration, plural } from "./format.js";
import { read, withQuery } from "./node.js";
import { bar, filterForm, section, selectField, table } from "./parts.js";
import { siteUsage } from "./site-usage.js";

const BY = [["user", "User"], ["model", "Model"], ["site", "Serving site"], ["project", "Project"], ["institution", "Institution"],
    ["key", "API key"], ["peer", "Other node"]];
const SINCE = [["24h", "a day"], ["7d", "a week"], ["30d", "30 days"]];
const SCOPE = [["entered", "arrived at this node"], ["served", "ran at this node"]];

const tokens = row => row.inputTokens + row.outputTokens;
const sum = (rows, value) => rows.reduce((total, row) => total + value(row), 0);

const dailyTokens = days => days
    .toSorted((a, b) => a.day.localeCompare(b.day)).map(row => ({ name: row.day.slice(5), value: tokens(row) }));

function limits(quotas) {
    const used = quota => quota.limit ? 1 - quota.remaining / quota.limit : 1;
    return table("Limits, most used first", [
        { title: "Subject", cell: quota => quota.name ?? (quota.subject || quota.rule) },
        { title: "Limit", cell: quota => `${compact(quota.limit)} ${quota.unit}, ${quota.window}` },
        { title: "Used", cell: quota => h("span", { class: "busy" },
            bar(used(quota), quota.remaining <= 0 ? "full" : ""), `${Math.round(used(quota) * 100)} %`) },
        { title: "Remaining", isNumber: true, cell: quota => count(quota.remaining) },
        { title: "Resets", isNumber: true, cell: quota => quota.resetSeconds ? `in ${duration(quota.resetSeconds)}` : "now" },
        { title: "Rule", cell: quota => quota.rule },
    ], quotas, {
        key: quota => [quota.rule, quota.subject, quota.unit, quota.window].join(" "),
        empty: "No usage counted toward a limit in the current minute or day.",
    });
}

/** This site's node-hours by the site whose users they served, and what each site has spent today for others alone. */
function nodeHours(served, loads) {
    const hours = { title: "Node-hours", isNumber: true, cell: row => row.hours.toFixed(2) };
    const sites = [...new Set(served.filter(row => row.nodeHours != null).map(row => row.peer.split("/")[0]))].sort();
    const spent = sites.map(site => ({ site, hours: sum(served.filter(row => row.peer.startsWith(`${site}/`)), row => row.nodeHours ?? 0) }));
    const lent = loads.flatMap(({ site, node, models }) => models.filter(model => model.lentNodeHours > 0)
        .map(model => ({ node: `${site}/${node}`, model: model.id, hours: model.lentNodeHours })));
    return [
        spent.length > 0 && section("Node-hours of this site", table("Node-hours by the users' site",
            [{ title: "For users of", cell: row => row.site }, hours], spent, { key: row => row.site })),
        lent.length > 0 && section("Lent today", table("Node-hours of jobs that ran for other sites alone, today in UTC",
            [{ title: "Lent by", cell: row => row.node }, { title: "Model", cell: row => row.model }, hours],
            lent, { key: row => `${row.node} ${row.model}` })),
    ];
}

export const usage = {
    title: "Usage",
    every: 15,
    async load({ query }) {
        const [since, scope] = [query.get("since") ?? "7d", query.get("scope") ?? "entered"];
        const [{ rows, more }, { rows: days }, { quotas }, { rows: served }, { sites: loads }, sites] = await Promise.all([
            read(withQuery("/mesh/usage", { by: query.get("by") ?? "user", since, scope, limit: 50, partial: true })),
            read(withQuery("/mesh/usage", { by: "day", since, scope, limit: 40, partial: true })),
            read("/mesh/quotas"),
            read(withQuery("/mesh/usage", { by: "peer", since, scope: "served", partial: true })),
            read("/mesh/load"),
            read(withQuery("/mesh/usage/sites", { since })),
        ]);
        // Only operators may list all keys.
        const keys = query.get("by") === "key" && await read("/v1/keys?all=true").catch(() => null);
        const keyNames = new Map(keys?.data?.map(key => [key.id, `${key.name}, of ${key.owner}`]));
        return { rows, more, days, quotas, served, loads, sites, keyNames };
    },
    view(data, { query }) {
        const by = query.get("by") ?? "user";
        const max = Math.max(...data?.rows.map(tokens) ?? [], 1);
        return [
            h("h1", { tabindex: -1 }, "Usage"),
            filterForm("#/usage", selectField("By", "by", BY, by), selectField("Since", "since", SINCE, query.get("since") ?? "7d"),
                selectField("Requests that", "scope", SCOPE, query.get("scope") ?? "entered")),
            data && [
                h("p", { class: "lead" }, `${plural(sum(data.days, row => row.requests), "request")}, ${compact(sum(data.days, tokens))} tokens`),
                data.days.length > 1 && section("Tokens per day", columnChart(dailyTokens(data.days), "tokens")),
                section("Top usage", table("Usage, the most tokens first", [
                    { title: BY.find(([name]) => name === by)?.[1] ?? by, cell: row => data.keyNames.get(row[by]) ?? (row[by] || "none") },
                    { title: "Tokens", cell: row => h("span", { class: "busy" }, bar(tokens(row) / max), compact(tokens(row))) },
                    { title: "Input", isNumber: true, cell: row => count(row.inputTokens) },
                    { title: "Cached input", isNumber: true, cell: row => count(row.cachedTokens) },
                    { title: "Output", isNumber: true, cell: row => count(row.outputTokens) },
                    { title: "Requests", isNumber: true, cell: row => count(row.requests) },
                    { title: "Failed", isNumber: true, cell: row => count(row.failures) },
                ], data.rows, { key: row => row[by], empty: "No usage in this period." })),
                data.more && h("p", { class: "muted" }, "More rows exist: run meshnode usage to list them all."),
                siteUsage(data.sites, query),
                nodeHours(data.served, data.loads),
                section("Limits", limits(data.quotas)),
            ],
        ];
    },
};
