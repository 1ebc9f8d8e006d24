// Test chat with a model. Shows which site served each request and why.

import { h, registerOwner } from "./dom.js";
import { duration, plural } from "./format.js";
import { call, onToken, read } from "./node.js";
import { link } from "./parts.js";
import { events } from "./stream.js";
import { siteLink } from "./troubles.js";
import { REASONS } from "./words.js";

const MAX_OUTPUT_TOKENS = 1024;

const messages = [];
let inFlight;

const model = h("select", { name: "model", required: true });
const text = h("textarea", { name: "text", rows: 3, required: true }, "Why do sites share their models?");
const send = h("button", { class: "strong" }, "Send");
const transcript = h("div", { class: "talk", role: "log", "aria-label": "The chat" });
const pane = h("div", {}, transcript, h("form", {
    class: "say",
    onsubmit: event => {
        event.preventDefault();
        if (inFlight) inFlight.abort();
        else ask(model.value, text.value.trim());
    },
}, h("label", {}, "Model", model), h("label", { class: "long" }, "Message", text), send));

text.addEventListener("keydown", event => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) pane.querySelector("form").requestSubmit();
});

registerOwner("try", container => {
    if (!container.firstChild) container.append(pane);
});

onToken(() => {
    inFlight?.abort();
    messages.length = 0;
    transcript.replaceChildren();
    model.replaceChildren();
});

function begin() {
    inFlight = new AbortController();
    send.textContent = "Stop";
    transcript.setAttribute("aria-busy", "true");
    return inFlight.signal;
}

function end() {
    inFlight = undefined;
    send.textContent = "Send";
    transcript.removeAttribute("aria-busy");
}

/** `reason=home; tries=1; …` */
const route = response => Object.fromEntries((response.headers.get("x-mesh-route") ?? "").split("; ").map(part => part.split("=")));

async function ask(name, question) {
    const started = performance.now();
    const seconds = () => (performance.now() - started) / 1000;
    const reply = h("p", { class: "said" });
    const status = h("p", { class: "ran", role: "status" }, "Selecting a site …");
    transcript.append(h("article", {}, h("p", { class: "asked" }, question), reply, status));
    text.value = "";
    messages.push({ role: "user", content: question });
    try {
        const response = await call("/v1/chat/completions", {
            method: "POST", signal: begin(),
            body: { model: name, messages, stream: true, stream_options: { include_usage: true }, max_tokens: MAX_OUTPUT_TOKENS },
        });
        const site = response.headers.get("x-mesh-site");
        const routeInfo = [site && ["Ran at ", link(siteLink(site), site), `, because ${REASONS[route(response).reason] ?? "it was chosen"}. `],
            link(`#/request/${encodeURIComponent(response.headers.get("x-request-id"))}`, "Its way")].flat().filter(Boolean);
        status.replaceChildren(...routeInfo);
        const stats = await streamReply(response, reply, seconds);
        messages.push({ role: "assistant", content: reply.textContent });
        status.append(`. First token after ${duration(stats.first)}, ${plural(stats.tokens, "token")}`
            + (stats.rate ? `, ${Math.round(stats.rate)} tokens/s.` : "."));
    } catch (error) {
        messages.pop();
        status.textContent = error.name === "AbortError" ? "Stopped." : error.message;
        status.classList.toggle("problem", error.name !== "AbortError");
    }
    end();
}

async function streamReply(response, reply, seconds) {
    let first;
    let tokens = 0;
    for await (const { data } of events(response)) {
        if (data === "[DONE]") break;
        const chunk = JSON.parse(data);
        if (chunk.error) throw new Error(chunk.error.message);
        const content = chunk.choices?.[0]?.delta?.content;
        if (content) {
            first ??= seconds();
            tokens += 1;
            reply.append(content);
            reply.scrollIntoView({ block: "nearest" });
        }
        tokens = chunk.usage?.completion_tokens ?? tokens;
    }
    return { first, tokens, rate: first === undefined ? null : tokens / Math.max(seconds() - first, 0.001) };
}

const supportsChat = entry => !entry.capabilities.length || entry.capabilities.includes("chat");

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
