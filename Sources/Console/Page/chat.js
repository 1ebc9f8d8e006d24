// A chat with a model. What the model says is shown as plain text.

import { h } from "./dom.js";
import { duration, plural } from "./format.js";
import { call, onToken } from "./node.js";
import { events } from "./stream.js";

const MAX_OUTPUT_TOKENS = 1024;
const CUT_OFF = "The connection to this node broke before the answer was complete. Send your message again.";

export const supportsChat = model => !model.capabilities.length || model.capabilities.includes("chat");

/** Keeps the end of a growing text in view, unless the reader has scrolled away from it. */
function append(element, text) {
    const { bottom } = element.getBoundingClientRect();
    element.append(text);
    if (bottom >= 0 && bottom <= innerHeight + 1) scrollBy(0, Math.max(0, Math.ceil(element.getBoundingClientRect().bottom - innerHeight)));
}

async function streamReply(response, { reply, reasoning }, seconds) {
    let [first, tokens, isAtLimit] = [undefined, 0, false];
    try {
        for await (const { data } of events(response)) {
            if (data === "[DONE]") {
                return { first, tokens, isAtLimit, rate: first === undefined ? null : tokens / Math.max(seconds() - first, 0.001) };
            }
            const chunk = JSON.parse(data);
            if (chunk.error) throw new Error(chunk.error.message);
            const { delta, finish_reason: finish } = chunk.choices?.[0] ?? {};
            for (const [element, text] of [[reasoning, delta?.reasoning_content ?? delta?.reasoning], [reply, delta?.content]]) {
                if (!text) continue;
                first ??= seconds();
                tokens += 1;
                append(element, text);
            }
            isAtLimit ||= finish === "length";
            tokens = chunk.usage?.completion_tokens ?? tokens;
        }
    } catch (error) {
        // A broken connection is a TypeError.
        if (!(error instanceof TypeError)) throw error;
    }
    throw new Error(CUT_OFF);
}

/**
 * @param fields inputs that stand before the message
 * @param model returns the name of the model to ask
 * @param describeRoute returns a sentence, without its full stop, on where a response comes from
 * @returns `{ pane, clear }`
 */
export function createChat({ fields = [], model, example, describeRoute }) {
    let messages = [];
    let inFlight;
    const text = h("textarea", { name: "text", rows: 3, required: true }, example);
    const send = h("button", { class: "strong" }, "Send");
    const transcript = h("div", { class: "talk", role: "log", "aria-label": "The chat" });
    const form = h("form", {
        class: "say", novalidate: true,
        onsubmit: event => {
            event.preventDefault();
            if (inFlight) inFlight.abort();
            else if (form.reportValidity()) ask(model(), text.value.trim());
        },
    }, fields, h("label", { class: "long" }, "Message", text), send);
    text.addEventListener("keydown", event => {
        if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) form.requestSubmit();
    });

    async function ask(name, question) {
        const started = performance.now();
        const history = messages;
        const parts = { reasoning: h("p", { class: "reasoning" }), reply: h("p", { class: "said" }) };
        const status = h("p", { class: "ran", role: "status" }, "Waiting for the model …");
        transcript.append(h("article", {}, h("p", { class: "asked" }, question), parts.reasoning, parts.reply, status));
        text.value = "";
        history.push({ role: "user", content: question });
        inFlight = new AbortController();
        send.textContent = "Stop";
        transcript.setAttribute("aria-busy", "true");
        try {
            const response = await call("/v1/chat/completions", {
                method: "POST", signal: inFlight.signal,
                body: { model: name, messages, stream: true, stream_options: { include_usage: true }, max_tokens: MAX_OUTPUT_TOKENS },
            });
            status.replaceChildren(...describeRoute(response));
            const stats = await streamReply(response, parts, () => (performance.now() - started) / 1000);
            history.push({ role: "assistant", content: parts.reply.textContent });
            status.append(`. First token after ${duration(stats.first)}, ${plural(stats.tokens, "token")}`
                + (stats.rate ? `, ${Math.round(stats.rate)} tokens/s.` : ".")
                + (stats.isAtLimit ? " The answer was cut at this chat's limit." : ""));
        } catch (error) {
            history.pop();
            if (history === messages && !text.value) text.value = question;
            status.textContent = error.name === "AbortError" ? "Stopped." : error.message;
            status.classList.toggle("problem", error.name !== "AbortError");
        }
        inFlight = undefined;
        send.textContent = "Send";
        transcript.removeAttribute("aria-busy");
    }

    function clear() {
        inFlight?.abort();
        messages = [];
        transcript.replaceChildren();
        form.reset();
    }
    onToken(clear);
    return { pane: h("div", {}, transcript, form), clear };
}
