// Request page: a timeline of attempts and the routing candidates.

import { h } from "./dom.js";
import { count, duration, utc } from "./format.js";
import { candidates } from "./model.js";
import { read, withQuery } from "./node.js";
import { definitionList, link, section } from "./parts.js";
import { failureTable, outcome, requestDuration, tokenCount } from "./requests.js";
import { modelLink, siteLink } from "./troubles.js";
import { REASONS, STATE_STYLES, outcomeKind } from "./words.js";

/** The steps of a receipt's decision, each with its target. */
function attempts(decision) {
    let { places } = decision;
    return decision.steps.map(step => {
        places = step.places ?? places;
        const place = step.direct ?? (step.picked && `${places[step.picked.index].site}/${places[step.picked.index].node}`);
        return { ...step, place: place ?? "no candidate left", reason: step.picked?.reason };
    });
}

const ATTEMPT_RESULTS = {
    clientGone: "The client disconnected", outrun: "Another attempt was faster", refused: "The site was full",
    moved: "Another site became free",
};
const capitalize = text => text[0].toUpperCase() + text.slice(1);

function timeline(decision) {
    const steps = attempts(decision);
    const totalSeconds = Math.max(...steps.map(step => step.afterSeconds + step.tookSeconds), 0.001);
    const share = seconds => `${100 * seconds / totalSeconds}%`;
    return h("ol", { class: "timeline" }, steps.map(step => h("li", {},
        h("strong", {}, step.place),
        h("span", { class: "track", "aria-hidden": "true" }, h("span", {
            class: STATE_STYLES[outcomeKind(step.ended)] ?? "idle",
            style: { left: share(step.afterSeconds), width: `max(${share(step.tookSeconds)}, 3px)` },
        })),
        h("p", {}, `${step.afterSeconds > 0.0005 ? `${duration(step.afterSeconds)} later` : "Immediately"}: `
            + `${REASONS[step.reason] ?? "no candidates remained"}. `
            + (step.ended && `${ATTEMPT_RESULTS[step.ended] ?? capitalize(step.ended)}, after ${duration(step.tookSeconds)}.`)))));
}

export const request = {
    title: "Request",
    load: ({ name }) => read(`/mesh/receipts/${encodeURIComponent(name)}`).catch(async problem => {
        // A request that was rejected before routing has no receipt.
        const { failures } = await read(withQuery("/mesh/failures", { id: name }));
        if (!failures.length) throw problem;
        return { failures };
    }),
    view(receipt, { name }) {
        if (!receipt) return h("h1", { tabindex: -1 }, "Request");
        if (receipt.failures) return [h("h1", { tabindex: -1 }, "Rejected request"), failureTable(receipt.failures)];
        const chosen = receipt.decision && attempts(receipt.decision)[0]?.place.split("/");
        return [
            h("h1", { tabindex: -1 }, `Request for ${receipt.model}`),
            definitionList([
                ["Outcome", outcome(receipt.outcome)],
                ["Received", utc(receipt.at)], ["User", receipt.user], ["Entry node", receipt.entry],
                ["Ran at", receipt.site && link(siteLink(receipt.site), receipt.site)],
                ["Model", link(modelLink(receipt.model), receipt.model)],
                ["Duration", requestDuration(receipt)],
                ["Tokens in", tokenCount(receipt, "inputTokens")], ["Tokens out", tokenCount(receipt, "outputTokens")],
                ["Attempts", count(receipt.tries)], ["Rejected as full", count(receipt.bounces)],
                ["Request id", h("code", {}, name)],
            ]),
            receipt.decision?.steps.length > 0 && section("How it was routed", timeline(receipt.decision)),
            section("Candidates", candidates(
                receipt.candidates, chosen && { site: chosen[0], node: chosen[1] }, "went here first")),
        ];
    },
};
