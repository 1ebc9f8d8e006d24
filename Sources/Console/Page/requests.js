// Requests page: outcomes and routing reasons.

import { h } from "./dom.js";
import { DASH, clock, count } from "./format.js";
import { latestFirst } from "./known.js";
import { state } from "./marks.js";
import { read, withQuery } from "./node.js";
import { field, filterForm, link, selectField, table } from "./parts.js";
import { modelLink, siteLink } from "./troubles.js";
import { OUTCOMES, SHORT_REASONS, outcomeKind } from "./words.js";

export const requestLink = request => `#/request/${encodeURIComponent(request.requestId)}`;

export function outcome(text) {
    const kind = outcomeKind(text);
    return [state(kind, OUTCOMES[kind] ?? kind), h("span", { class: "muted" }, text.slice(kind.length + 1))];
}

export const requestTable = receipts => table("Requests, the latest first", [
    { title: "Time, UTC", cell: receipt => link(requestLink(receipt), clock(receipt.at)) },
    { title: "Outcome", isWide: true, cell: receipt => outcome(receipt.outcome) },
    { title: "Model", cell: receipt => link(modelLink(receipt.model), receipt.model) },
    { title: "Site", cell: receipt => receipt.site ? link(siteLink(receipt.site), receipt.site) : DASH },
    { title: "Routing reason", cell: receipt => SHORT_REASONS[receipt.reason] ?? DASH },
    { title: "Attempts", isNumber: true, cell: receipt => count(receipt.tries) },
    { title: "User", cell: receipt => receipt.user ?? DASH },
], receipts.toSorted(latestFirst), { key: receipt => receipt.requestId, empty: "None." });

const options = labels => [["", "any"], ...Object.entries(labels)];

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
            filterForm("#/requests",
                field("Model", "model", { value: value("model") }),
                field("Attempted site", "site", { value: value("site") }),
                selectField("Routing reason", "reason", options(SHORT_REASONS), value("reason")),
                selectField("Outcome", "outcome", options(OUTCOMES), value("outcome")),
                selectField("Since", "since", SINCE, value("since"))),
            data && requestTable(data.receipts),
        ];
    },
};
