// Requests page: outcomes and routing reasons.

import { h } from "./dom.js";
import { DASH, clock, count } from "./format.js";
import { latestFirst } from "./known.js";
import { state } from "./marks.js";
import { read, withQuery } from "./node.js";
import { choice, field, filter, link, table } from "./parts.js";
import { modelLink, siteLink } from "./troubles.js";
import { BRIEFLY, OUTCOMES, outcomeKind } from "./words.js";

export const requestLink = request => `#/request/${encodeURIComponent(request.requestId)}`;

export function outcome(text) {
    const kind = outcomeKind(text);
    return [state(kind, OUTCOMES[kind] ?? kind), h("span", { class: "muted" }, text.slice(kind.length + 1))];
}

export const requestTable = receipts => table("Requests, the latest first", [
    { title: "Time, UTC", cell: one => link(requestLink(one), clock(one.at)) },
    { title: "Outcome", isWide: true, cell: one => outcome(one.outcome) },
    { title: "Model", cell: one => link(modelLink(one.model), one.model) },
    { title: "Site", cell: one => one.site ? link(siteLink(one.site), one.site) : DASH },
    { title: "Routing reason", cell: one => BRIEFLY[one.reason] ?? DASH },
    { title: "Attempts", isNumber: true, cell: one => count(one.tries) },
    { title: "User", cell: one => one.user ?? DASH },
], receipts.toSorted(latestFirst), { key: one => one.requestId, empty: "None." });

const options = words => [["", "any"], ...Object.entries(words)];

const SINCE = [["", "the beginning"], ["15m", "15 minutes"], ["1h", "an hour"], ["24h", "a day"], ["7d", "a week"]];

export const requests = {
    title: "Requests",
    every: 3,
    load: ({ query }) => read(withQuery("/mesh/receipts", { limit: 100, ...Object.fromEntries(query) })),
    view(data, { query }) {
        const value = name => query.get(name) ?? "";
        return [
            h("h1", { tabindex: -1 }, "Requests"),
            h("p", { class: "lead" },
                "Requests received by this node. Those with errors are retained longer; of the others, only the most recent."),
            filter("#/requests",
                field("Model", "model", { value: value("model") }),
                field("Attempted site", "site", { value: value("site") }),
                choice("Routing reason", "reason", options(BRIEFLY), value("reason")),
                choice("Outcome", "outcome", options(OUTCOMES), value("outcome")),
                choice("Since", "since", SINCE, value("since"))),
            data && requestTable(data.receipts),
        ];
    },
};
