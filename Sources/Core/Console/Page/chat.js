// A chat with a model.

import { h, morph } from "./dom.js";
import { duration, plural } from "./format.js";
import { markdown } from "./markdown.js";
import { call } from "./node.js";
import { errorMessage } from "./parts.js";
import { copyButton, snippet } from "./snippet.js";
import { events } from "./stream.js";
import { notifyWatchers } from "./watch.js";

const CUT_OFF = "The connection to this node broke before the answer was complete. Send your message again.";
const CONTINUE = "Continue exactly where you stopped, without repeating anything.";
const SIMULATED_FINGERPRINT = "simulated by meshnode";
const ADVICE = { context_length_exceeded: "Start a new chat, or send a shorter message." };

export const supportsChat = model => !model.capabilities.length || model.capabilities.includes("chat");

/** `{ reasoning, reply }` of a turn. A server without a parser for reasoning leaves it in the text. */
function partsOf({ reasoning, content }) {
    const [, thought, reply] = content.match(/^\s*<think>(.*?)(?:<\/think>(.*))?$/s) ?? [];
    return thought === undefined ? { reasoning, reply: content } : { reasoning: reasoning + thought.trim(), reply: reply?.trim() ?? "" };
}

/** A turn without an answer would confuse the model, or be rejected. */
const isInHistory = turn => !turn.problem && partsOf(turn).reply !== "";

const messagesOf = turns => turns.filter(isInHistory)
    .flatMap(turn => [{ role: "user", content: turn.question }, { role: "assistant", content: partsOf(turn).reply }]);

async function streamReply(turn, seconds) {
    try {
        for await (const { data } of events(turn.response)) {
            if (data === "[DONE]") {
                turn.totalSeconds = seconds();
                return;
            }
            const chunk = JSON.parse(data);
            if (chunk.error) throw Object.assign(new Error(chunk.error.message), { code: chunk.error.code });
            const { delta, finish_reason: finish } = chunk.choices?.[0] ?? {};
            const reasoning = delta?.reasoning_content ?? delta?.reasoning ?? "";
            if (reasoning || delta?.content) {
                turn.firstSeconds ??= seconds();
                turn.tokens += 1;
            }
            turn.reasoning += reasoning;
            turn.content += delta?.content ?? "";
            turn.isCut ||= finish === "length";
            turn.isSimulated ||= chunk.system_fingerprint === SIMULATED_FINGERPRINT;
            turn.tokens = chunk.usage?.completion_tokens ?? turn.tokens;
            notifyWatchers();
        }
    } catch (error) {
        // A broken connection is a TypeError.
        if (!(error instanceof TypeError)) throw error;
    }
    throw new Error(CUT_OFF);
}

function statistics({ firstSeconds, totalSeconds, tokens }) {
    if (firstSeconds === undefined) return ". The answer is empty.";
    const rate = Math.round(tokens / Math.max(totalSeconds - firstSeconds, 0.001));
    return `. First token after ${duration(firstSeconds)}, ${plural(tokens, "token")}, ${rate} tokens/s.`;
}

function status(turn, describeRoute) {
    if (turn.problem) return [errorMessage(turn.problem), ADVICE[turn.problem.code] && h("p", {}, ADVICE[turn.problem.code])];
    const text = turn.isStopped ? "Stopped." : !turn.response && !turn.route ? "Waiting for the model …"
        : [turn.route ?? describeRoute(turn.response), turn.totalSeconds !== undefined && statistics(turn)];
    return [h("p", { class: "ran", role: "status" }, text),
        turn.isSimulated && h("p", { class: "notice" }, "This answer is simulated. Its words are random, and no model wrote them."),
        turn.isCut && h("p", { class: "notice" }, "The answer was cut at a limit of tokens: the model's, or your quota's.")];
}

/** Keeps the end of a growing element in view, unless the reader has scrolled away from it. */
function following(element, change) {
    const { bottom } = element.getBoundingClientRect();
    change();
    if (bottom >= 0 && bottom <= innerHeight + 1) scrollBy(0, Math.max(0, Math.ceil(element.getBoundingClientRect().bottom - innerHeight)));
}

/**
 * @param fields inputs that stand before the message
 * @param model returns the name of the model to ask
 * @param headers returns further header fields of a request
 * @param example a first message, which is sent if the user has typed none
 * @param describeRoute returns a sentence, without its full stop, on where a response comes from
 * @param onDraft is called with the message that has not been sent, when it changes
 * @param earlierTurns what `savedTurns` has returned
 * @returns `{ pane, draw, clear, savedTurns }`. The page calls `draw` whenever it renders.
 */
export function createChat({
    fields = [], model, headers = () => ({}), draft = "", example, describeRoute, onDraft = () => {}, earlierTurns = [],
}) {
    let turns = earlierTurns;
    let inFlight;
    const text = h("textarea", { name: "text", rows: 3, required: true, dir: "auto", oninput: () => onDraft(text.value) }, draft);
    const send = h("button", { class: "strong" }, "Send");
    const newChat = h("button", { type: "button", hidden: true, onclick: startAgain }, "New chat");
    const transcript = h("div", { class: "talk", role: "log", "aria-label": "The chat" });
    const form = h("form", {
        class: "say", novalidate: true,
        onsubmit: event => {
            event.preventDefault();
            if (inFlight) return inFlight.abort();
            if (!text.value) setDraft(text.placeholder);
            if (form.reportValidity() && text.value.trim()) sendMessage();
        },
    }, fields, h("label", { class: "long" }, "Message (Shift+Enter for a new line)", text), send, newChat);
    text.addEventListener("keydown", event => {
        if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
        event.preventDefault();
        if (!inFlight) form.requestSubmit();
    });

    function setDraft(value) {
        text.value = value;
        onDraft(value);
    }

    async function sendMessage() {
        const question = text.value.trim();
        setDraft("");
        const turn = await ask(question);
        if (turns.includes(turn) && !isInHistory(turn) && !text.value) setDraft(question);
    }

    async function ask(question) {
        const started = performance.now();
        const messages = [...messagesOf(turns), { role: "user", content: question }];
        const turn = { question, reasoning: "", content: "", tokens: 0 };
        turns.push(turn);
        inFlight = new AbortController();
        draw();
        try {
            const body = { model: model(), messages, stream: true, stream_options: { include_usage: true } };
            turn.response = await call("/v1/chat/completions", { method: "POST", body, signal: inFlight.signal, headers: headers() });
            notifyWatchers();
            await streamReply(turn, () => (performance.now() - started) / 1000);
        } catch (error) {
            if (error.name === "AbortError") turn.isStopped = true;
            else turn.problem = error;
        }
        inFlight = undefined;
        notifyWatchers();
        return turn;
    }

    function article(turn) {
        const { reasoning, reply } = partsOf(turn);
        const isLast = turn === turns.at(-1);
        const isWriting = isLast && inFlight !== undefined;
        const canContinue = isLast && (turn.isCut || turn.isStopped) && isInHistory(turn);
        return h("article", {},
            h("p", { class: "asked", dir: "auto" }, turn.question === CONTINUE ? "Continue" : turn.question),
            h("details", { hidden: !reasoning }, h("summary", {}, isWriting && !reply ? "Reasoning …" : "Reasoning"),
                h("p", { class: "reasoning", dir: "auto" }, reasoning)),
            h("div", { class: "said" }, markdown(reply, code => snippet(code, "This code"))),
            h("div", {}, status(turn, describeRoute)),
            !isWriting && reply !== "" && h("p", { class: "buttons" },
                copyButton(reply, "This answer", button => button.closest("article").querySelector(".said")),
                canContinue && h("button", { type: "button", onclick: () => ask(CONTINUE) }, "Continue")));
    }

    function draw() {
        text.placeholder = turns.length ? "" : example;
        // While an answer grows, the earlier ones stay as they are.
        const isGrowing = inFlight && transcript.children.length === turns.length;
        const update = () => turns.forEach((turn, index) => {
            if (index >= transcript.children.length) transcript.append(article(turn));
            else if (!isGrowing || turn === turns.at(-1)) morph(transcript.children[index], article(turn));
        });
        if (inFlight) following(transcript, update);
        else update();
        transcript.setAttribute("aria-busy", inFlight !== undefined);
        send.textContent = inFlight ? "Stop" : "Send";
        newChat.hidden = turns.length === 0;
    }

    function forgetTurns() {
        inFlight?.abort();
        turns = [];
        transcript.replaceChildren();
        draw();
    }

    function startAgain() {
        forgetTurns();
        text.focus();
    }

    function clear() {
        forgetTurns();
        form.reset();
    }

    /** The turns as JSON can hold them. An answer that is still being written counts as stopped. */
    const savedTurns = () => turns.map(({ response, problem, ...turn }) => ({
        ...turn, route: response ? describeRoute(response) : turn.route, isStopped: turn.totalSeconds === undefined,
        problem: problem && { message: problem.message, code: problem.code },
    }));

    return { pane: h("div", {}, transcript, form), draw, clear, savedTurns };
}
