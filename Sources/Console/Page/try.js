// Test chat with a model. Shows which site served each request and why.

import { h, owner } from "./dom.js";
import { many, span } from "./format.js";
import { call, onToken, read } from "./node.js";
import { link } from "./parts.js";
import { events } from "./stream.js";
import { siteLink } from "./troubles.js";
import { REASONS } from "./words.js";

const LONGEST_ANSWER = 1024;

const messages = [];
let underWay;

const model = h("select", { name: "model", required: true });
const text = h("textarea", { name: "text", rows: 3, required: true }, "Why do sites share their models?");
const send = h("button", { class: "strong" }, "Send");
const talk = h("div", { class: "talk", role: "log", "aria-label": "The chat" });
const pane = h("div", {}, talk, h("form", {
    class: "say",
    onsubmit: event => {
        event.preventDefault();
        if (underWay) underWay.abort();
        else ask(model.value, text.value.trim());
    },
}, h("label", {}, "Model", model), h("label", { class: "long" }, "Message", text), send));

text.addEventListener("keydown", event => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) pane.querySelector("form").requestSubmit();
});

owner("try", place => {
    if (!place.firstChild) place.append(pane);
});

onToken(() => {
    underWay?.abort();
    messages.length = 0;
    talk.replaceChildren();
    model.replaceChildren();
});

function begin() {
    underWay = new AbortController();
    send.textContent = "Stop";
    talk.setAttribute("aria-busy", "true");
    return underWay.signal;
}

function end() {
    underWay = undefined;
    send.textContent = "Send";
    talk.removeAttribute("aria-busy");
}

/** `reason=home; tries=1; …` */
const route = answer => Object.fromEntries((answer.headers.get("x-mesh-route") ?? "").split("; ").map(part => part.split("=")));

async function ask(name, question) {
    const started = performance.now();
    const seconds = () => (performance.now() - started) / 1000;
    const said = h("p", { class: "said" });
    const where = h("p", { class: "ran", role: "status" }, "Selecting a site …");
    talk.append(h("article", {}, h("p", { class: "asked" }, question), said, where));
    text.value = "";
    messages.push({ role: "user", content: question });
    try {
        const answer = await call("/v1/chat/completions", {
            method: "POST", signal: begin(),
            body: { model: name, messages, stream: true, stream_options: { include_usage: true }, max_tokens: LONGEST_ANSWER },
        });
        const site = answer.headers.get("x-mesh-site");
        const ran = [site && ["Ran at ", link(siteLink(site), site), `, because ${REASONS[route(answer).reason] ?? "it was chosen"}. `],
            link(`#/request/${encodeURIComponent(answer.headers.get("x-request-id"))}`, "Its way")].flat().filter(Boolean);
        where.replaceChildren(...ran);
        const figures = await take(answer, said, seconds);
        messages.push({ role: "assistant", content: said.textContent });
        where.append(`. First token after ${span(figures.first)}, ${many(figures.tokens, "token")}`
            + (figures.rate ? `, ${Math.round(figures.rate)} tokens/s.` : "."));
    } catch (error) {
        messages.pop();
        where.textContent = error.name === "AbortError" ? "Stopped." : error.message;
        where.classList.toggle("problem", error.name !== "AbortError");
    }
    end();
}

async function take(answer, said, seconds) {
    let first;
    let tokens = 0;
    for await (const { data } of events(answer)) {
        if (data === "[DONE]") break;
        const piece = JSON.parse(data);
        if (piece.error) throw new Error(piece.error.message);
        const content = piece.choices?.[0]?.delta?.content;
        if (content) {
            first ??= seconds();
            tokens += 1;
            said.append(content);
            said.scrollIntoView({ block: "nearest" });
        }
        tokens = piece.usage?.completion_tokens ?? tokens;
    }
    return { first, tokens, rate: first === undefined ? null : tokens / Math.max(seconds() - first, 0.001) };
}

const talks = entry => !entry.capabilities.length || entry.capabilities.includes("chat");

export const tryIt = {
    title: "Try it",
    load: async () => (await read("/v1/models")).data.filter(talks),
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
