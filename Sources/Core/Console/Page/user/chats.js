// The page Chat: one conversation with each model, kept in this tab while the login lasts.

import { createChat, supportsChat } from "../chat.js";
import { h, registerOwner } from "../dom.js";
import { hasToken, onToken } from "../node.js";
import { link, selectField } from "../parts.js";
import { maintenanceNotices, modelLink, modelState, readModels, refreshSeconds, sortByState, startButton } from "./catalog.js";
import { destination, labelForm, labelHeaders, readProjects } from "./labels.js";
import { onOtherUser, recall, remember } from "./work.js";

/**
 * @typedef {import("./catalog.js").Model} Model
 * @typedef {{ models: Model[], model?: Model, projects: { id: string, default: boolean }[] }} Offer
 */

const EXAMPLE = "Explain in two sentences what a language model is.";
/** Leaves room in the tab's storage for the login and the data label. */
const MAX_STORED_CHARACTERS = 2_000_000;

/** The chat with each model that the user has opened. */
const chats = new Map();

/** @param {string} id */
export const chatLink = id => `#/chat/${encodeURIComponent(id)}`;

/** @returns {Map<string, object[]>} */
const storedTurns = () => new Map(recall("chats") ?? []);

function storeTurns() {
    if (!hasToken() || !chats.size) return;
    const turns = storedTurns();
    for (const [name, { savedTurns }] of chats) turns.set(name, savedTurns());
    let room = MAX_STORED_CHARACTERS;
    const fitting = [];
    for (const entry of turns) {
        const { length } = JSON.stringify(entry);
        if (length > room) continue;
        room -= length;
        fitting.push(entry);
    }
    remember("chats", fitting);
}

addEventListener("pagehide", storeTurns);
// A browser discards a hidden tab without another event.
document.addEventListener("visibilitychange", storeTurns);
onToken(() => {
    if (!hasToken() && recall("chats")) remember("chats", undefined);
});
onOtherUser(() => {
    for (const { clear } of chats.values()) clear();
    chats.clear();
});

/** @param {string} name */
const openChat = name => createChat({
    model: () => name, headers: labelHeaders, earlierTurns: storedTurns().get(name), draft: recall(`draft ${name}`), example: EXAMPLE,
    onDraft: (/** @type {string} */ text) => remember(`draft ${name}`, text),
    describeRoute: (/** @type {Response} */ { headers }) =>
        [headers.has("x-mesh-site") ? `Ran at ${headers.get("x-mesh-site")}` : "Accepted"],
});

registerOwner("chat", (/** @type {HTMLElement} */ container) => {
    const name = container.dataset.key ?? "";
    if (!chats.has(name)) chats.set(name, openChat(name));
    const { pane, draw } = chats.get(name);
    if (container.firstChild !== pane) container.replaceChildren(pane);
    draw();
});

/** @param {Offer} offer */
function conversation({ models, model, projects }) {
    if (!model) {
        return h("p", { class: "notice" }, `No model ${models.length ? "of this name " : ""}that can chat is open to you. `,
            link("#/", "See your models"), ".");
    }
    /** @param {{ target: HTMLSelectElement }} event */
    const onchange = ({ target }) => location.assign(chatLink(target.value));
    return [
        h("div", { class: "choices" },
            h("div", { class: "filter", onchange }, selectField("Model", "model", models.map(({ id }) => [id, id]), model.id)),
            labelForm([model], projects),
            link(modelLink(model.id), "About this model")),
        h("div", {}, model.state !== "running" && h("div", { class: "notice" }, modelState(model), startButton(model))),
        maintenanceNotices([model]),
        h("p", { class: "muted", dir: "auto", hidden: !model.description }, model.description),
        destination(model),
        h("div", { "data-own": "chat", "data-key": model.id }),
        h("p", { class: "ran" }, "Only this tab keeps the conversation, until your login ends."),
    ];
}

export const chat = {
    title: "Chat",
    every: (/** @type {Offer | undefined} */ data) => refreshSeconds(data?.model && [data.model]),
    /** @param {{ name: string }} route */
    async load({ name }) {
        const [all, projects] = await Promise.all([readModels(), readProjects()]);
        const models = sortByState(all.filter(supportsChat));
        const model = models.find(({ id }) => id === (name || recall("chat model"))) ?? (name ? undefined : models[0]);
        if (model && hasToken()) remember("chat model", model.id);
        return { models, model, projects };
    },
    view: (/** @type {Offer | undefined} */ data) =>
        h("div", { class: "chat" }, h("h1", { tabindex: -1 }, "Chat"), data && conversation(data)),
};
