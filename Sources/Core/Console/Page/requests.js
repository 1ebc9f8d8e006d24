// Requests page: outcomes and routing reasons.

import { h } from "./dom.js";
import { DASH, clock, count, duration } from "./format.js";
import { latestFirst } from "./known.js";
import { state } from "./marks.js";
import { read, withQuery } from "./node.js";
import { field, filterForm, link, section, selectField, table } from "./parts.js";
import { modelLink, siteLink } from "./troubles.js";
import { OUTCOMES, SHORT_REASONS, outcomeKind } from "./words.js";

const MAX_RECEIPTS = 100;
/** The node cannot filter by user, so the page searches this many. */
const MAX_SEARCHED_RECEIPTS = 1000;
const PHONE = matchMedia("(max-width: 45rem)");

export const requestLink = request => `#/request/${encodeURIComponent(request.requestId)}`;

export function outcome(text) {
    const kind = outcomeKind(text);
    return [state(kind, OUTCOMES[kind] ?? kind), h("span", { class: "muted" }, text.slice(kind.length + 1))];
}

export const requestDuration = ({ usage }) => usage?.milliseconds === 0 ? "< 1 ms" : duration(usage && usage.milliseconds / 1000);

/** @param side `inputTokens` or `outputTokens` */
export function tokenCount({ usage }, side) {
    if (!usage?.inputTokens && !usage?.outputTokens) return DASH;
    return usage.estimated ? h("span", { title: "Estimated: the server gave no count" }, `≈ ${count(usage[side])}`) : count(usage[side]);
}

export const requestTable = receipts => table("Requests, the latest first", [
    { title: "Time, UTC", cell: receipt => link(requestLink(receipt), clock(receipt.at)) },
    { title: "Outcome", isWide: true, cell: receipt => outcome(receipt.outcome) },
    { title: "Model", cell: receipt => link(modelLink(receipt.model), receipt.model) },
    { title: "Site", cell: receipt => receipt.site ? link(siteLink(receipt.site), receipt.site) : DASH },
    { title: "Duration", isNumber: true, cell: requestDuration },
    { title: "Tokens in", isNumber: true, cell: receipt => tokenCount(receipt, "inputTokens") },
    { title: "Tokens out", isNumber: true, cell: receipt => tokenCount(receipt, "outputTokens") },
    { title: "Routing reason", cell: receipt => SHORT_REASONS[receipt.reason] ?? DASH },
    { title: "Attempts", isNumber: true, cell: receipt => count(receipt.tries) },
    { title: "User", cell: receipt => receipt.user ?? DASH },
], receipts.toSorted(latestFirst), { key: receipt => receipt.requestId, isStacked: true, empty: "None." });

const options = labels => [["", "any"], ...Object.entries(labels)];

const SINCE = [["", "the beginning"], ["15m", "15 minutes"], ["1h", "an hour"], ["24h", "a day"], ["7d", "a week"]];

export const failureTable = failures => table("Failed requests, the latest first", [
    { title: "Time, UTC", cell: failure => link(requestLink(failure), clock(failure.at)) },
    { title: "User", cell: failure => failure.user },
    { title: "Status", cell: failure => failure.status },
    { title: "Reason", isWide: true, cell: failure => failure.reason },
], failures, { key: failure => failure.requestId, isStacked: true, empty: "None since this node started." });

const finder = () => h("form", {
    class: "filter",
    onsubmit: event => {
        event.preventDefault();
        const requestId = new FormData(event.currentTarget).get("id").trim();
        location.hash = requestLink({ requestId });
    },
}, field("Request id", "id", { required: true }), h("button", {}, "Find"));

export const requests = {
    title: "Requests",
    every: 3,
    async load({ query }) {
        const { user, ...filter } = Object.fromEntries(query);
        const [{ receipts }, { failures }] = await Promise.all([
            read(withQuery("/mesh/receipts", { limit: user ? MAX_SEARCHED_RECEIPTS : MAX_RECEIPTS, ...filter })),
            read(withQuery("/mesh/failures", { user })),
        ]);
        const isWanted = receipt => !user || receipt.user?.toLowerCase() === user.toLowerCase();
        return {
            receipts: receipts.filter(isWanted).slice(0, MAX_RECEIPTS), refusals: failures.filter(failure => failure.model === null),
        };
    },
    view(data, { query }) {
        const value = name => query.get(name) ?? "";
        return [
            h("h1", { tabindex: -1 }, "Requests"),
            h("p", { class: "lead" },
                "Requests received by this node and its replicas. Those with errors are retained longer; of the others, only the most recent."),
            h("details", { class: "filters", open: !PHONE.matches },
                h("summary", {}, String(query) ? `Filters: ${[...query.values()].join(", ")}` : "Filter, or find a request"),
                filterForm("#/requests",
                    field("Model", "model", { value: value("model") }),
                    field("User", "user", { value: value("user") }),
                    field("Attempted site", "site", { value: value("site") }),
                    selectField("Routing reason", "reason", options(SHORT_REASONS), value("reason")),
                    selectField("Outcome", "outcome", options(OUTCOMES), value("outcome")),
                    selectField("Since", "since", SINCE, value("since"))),
                finder()),
            data && requestTable(data.receipts),
            data?.refusals.length > 0 && section("Rejected before routing", failureTable(data.refusals)),
        ];
    },
};
