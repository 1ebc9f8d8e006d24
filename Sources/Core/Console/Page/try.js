// Test chat with a model. Shows which site served each request and why.

import { createChat, supportsChat } from "./chat.js";
import { h, registerOwner } from "./dom.js";
import { onToken, read } from "./node.js";
import { link } from "./parts.js";
import { siteLink } from "./troubles.js";
import { REASONS } from "./words.js";

/** `reason=home; tries=1; …` */
const route = response => Object.fromEntries((response.headers.get("x-mesh-route") ?? "").split("; ").map(part => part.split("=")));

function describeRoute(response) {
    const site = response.headers.get("x-mesh-site");
    return [site && ["Ran at ", link(siteLink(site), site), `, because ${REASONS[route(response).reason] ?? "it was chosen"}. `],
        link(`#/request/${encodeURIComponent(response.headers.get("x-request-id"))}`, "See how it was routed")].flat().filter(Boolean);
}

const model = h("select", { name: "model", required: true });
const chat = createChat({
    fields: h("label", {}, "Model", model), model: () => model.value, example: "Why do sites share their models?", describeRoute,
});

registerOwner("try", container => {
    if (!container.firstChild) container.append(chat.pane);
    chat.draw();
});

onToken(() => {
    chat.clear();
    model.replaceChildren();
});

export const tryIt = {
    title: "Try it",
    load: async () => (await read("/v1/models")).data.filter(supportsChat),
    view(data, { query }) {
        if (data && !model.options.length) model.append(...data.map(entry => h("option", { value: entry.id }, entry.id)));
        if (query.get("model") && data) {
            model.value = query.get("model");
            query.delete("model");
        }
        return [
            h("h1", { tabindex: -1 }, "Try it"),
            h("p", { class: "lead" }, "Your message is routed to the best site like any other request and counts toward your usage."),
            h("div", { "data-own": "try" })];
    },
};
