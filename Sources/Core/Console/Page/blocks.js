// Blocks page: what the operator has blocked at this node. Blocks apply immediately and need no approval.

import { h } from "./dom.js";
import { actionButton, post } from "./dialog.js";
import { relativeTime } from "./format.js";
import { call, read } from "./node.js";
import { field, selectField, table } from "./parts.js";

const KINDS = [["user", "User"], ["key", "API key"], ["model", "Model"], ["peer", "Site, or SITE/NODE"]];
const DURATIONS = [["", "until it is lifted"], ["3600", "for an hour"], ["86400", "for a day"], ["604800", "for a week"]];
const reason = () => field("Reason, for other operators", "reason", { required: true, maxlength: 500 });
const seconds = () => selectField("Duration", "seconds", DURATIONS, "");
const requestBody = values => ({ ...values, seconds: values.seconds ? Number(values.seconds) : null });

/** @param preset known values of `kind` and `subject`; the dialog asks for the rest */
export const blockDialog = (preset = {}) => ({
    title: preset.subject ? `Block ${preset.subject} at this node?` : "Block at this node",
    text: "The block applies to this node immediately: in-flight requests end within 5 seconds. Other nodes manage their own blocks.",
    action: "Block",
    fields: [
        !preset.kind && selectField("Type", "kind", KINDS, "user"), !preset.subject && field("Name", "subject", { required: true }),
        reason(), seconds(),
    ],
    async perform(values) {
        const { warning } = await (await post("/mesh/blocks", requestBody({ ...preset, ...values }))).json();
        return warning && h("p", { class: "notice" }, `The block is set, but stops nothing yet: ${warning}.`);
    },
});

const isolation = isIsolated => isIsolated ? {
    title: "End the isolation?", text: "Requests from other nodes are accepted again, and this node may forward requests to them.",
    action: "End isolation",
    perform: async () => void await post("/mesh/isolate", { isolated: false }),
} : {
    title: "Isolate this node?", text: "It serves its own users on its own models, and nothing else.", action: "Isolate",
    fields: [reason(), seconds()], perform: async values => void await post("/mesh/isolate", requestBody({ isolated: true, ...values })),
};

export const blocks = {
    title: "Blocks",
    every: 5,
    load: () => read("/mesh/blocks"),
    view: data => [
        h("h1", { tabindex: -1 }, "Blocks"),
        h("p", { class: "lead" }, "These blocks apply to this node only."),
        data && h("p", { class: "buttons" }, actionButton("Add a block", blockDialog()),
            actionButton(data.isolated ? "End the isolation" : "Isolate this node", isolation(data.isolated))),
        data && table("Active blocks", [
            { title: "What", cell: block => block.kind === "isolation" ? "this node is isolated" : `${block.kind} ${block.subject}` },
            { title: "Reason", isWide: true, cell: block => block.reason },
            { title: "By", cell: block => block.by },
            { title: "Since", cell: block => relativeTime(block.at) },
            { title: "Expires", cell: block => block.until ? relativeTime(block.until) : "when it is lifted" },
            { title: "", cell: block => actionButton("Lift", {
                title: `Lift the block on ${block.subject || "this node"}?`, action: "Lift",
                text: `It was set by ${block.by}: ${block.reason}`,
                perform: async () => void await call(`/mesh/blocks/${encodeURIComponent(block.id)}`, { method: "DELETE" }),
            }) },
        ], data.blocks, { key: block => block.id, isStacked: true, empty: "Nothing is blocked." }),
    ],
};
