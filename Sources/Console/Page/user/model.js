// One model: its facts, a chat, and what to copy into other programs.

import { createChat, supportsChat } from "../chat.js";
import { h, registerOwner } from "../dom.js";
import { count } from "../format.js";
import { state } from "../marks.js";
import { nodeURL, read, withQuery } from "../node.js";
import { definitionList, filterForm, link, section, selectField, table } from "../parts.js";
import { route } from "../router.js";
import { abilities, maintenanceNotices, modelLink, modelState, readModels, refreshSeconds, retirement, startButton } from "./catalog.js";
import { keyForm, newKey } from "./keys.js";
import { snippet } from "./snippet.js";

const SHELLS = [["posix", "macOS or Linux"], ["powershell", "Windows"]];
const shellOf = query => query.get("shell") ?? (navigator.userAgent.includes("Windows") ? "powershell" : "posix");

let chatModel;
const chat = createChat({
    model: () => chatModel, example: "Explain in two sentences what a language model is.",
    describeRoute: response => [response.headers.has("x-mesh-site") ? `Ran at ${response.headers.get("x-mesh-site")}` : "Accepted"],
});

registerOwner("chat", container => {
    if (chatModel !== route.name) chat.clear();
    chatModel = route.name;
    if (!container.firstChild) container.append(chat.pane);
});

function instructions(model, setup, query) {
    const client = setup.clients.find(entry => entry.name === query.get("client")) ?? setup.clients.find(entry => entry.name === "openai");
    const withKey = code => code.replaceAll(setup.keyPlaceholder, newKey?.key ?? setup.keyPlaceholder);
    return section("Use it from your computer",
        newKey ? h("p", { role: "status" },
            `The lines below contain your new key “${newKey.name}”. Keep it: it is not shown again once you close or reload this page.`)
            : [h("p", {},
                `Programs need an API key. Create one, or put one that you have in place of ${setup.keyPlaceholder}.`), keyForm()],
        h("div", { "data-key": "choice" }, filterForm(modelLink(model.id),
            selectField("Program", "client", setup.clients.map(entry => [entry.name, entry.title]), client.name),
            selectField("System", "shell", SHELLS, shellOf(query)))),
        client.warnings.map(warning => h("p", { class: "notice" }, `Note: ${warning}.`)),
        h("ol", { class: "steps", "data-key": `${client.name} ${setup.shell}` },
            client.steps.map(step => h("li", {}, h("p", {}, step.text), snippet(withKey(step.code), step.text)))));
}

const siteTable = model => section("Where your data goes", table("The sites that run this model", [
    { title: "Site", cell: site => [site.site, site.retires && h("span", { class: "detail" }, retirement(site))] },
    { title: "State", cell: site => state(site.state) },
    { title: "Takes data", isWide: true,
        cell: site => `Without a label${site.data_classes.map(name => `, or labelled ${name}`).join("")}` },
], model.sites, { key: site => site.site, isStacked: true }),
h("p", { class: "muted" }, `A request may run at any of these sites. To choose one, name the model ${model.id}@SITE.`));

function details({ model, setup }, query) {
    if (!model) return h("p", { class: "notice" }, "No model of this name is open to you. ", link("#/", "See your models"), ".");
    const isAbsent = model.state !== "running" && !model.start;
    return [
        definitionList([
            ["State", modelState(model)], ["Abilities", abilities(model) || null],
            ["Context", model.context_tokens && `${count(model.context_tokens)} tokens`],
        ]),
        h("div", {}, startButton(model), model.retires && h("p", { class: "notice" }, `${retirement(model)}.`),
            isAbsent && h("p", { class: "notice" },
                "This model is not running, and no site would start it for you now. Choose another, or ask the operators.")),
        maintenanceNotices([model]),
        supportsChat(model) && section("Try it", h("div", { "data-own": "chat", "data-key": "chat" })),
        instructions(model, setup, query),
        siteTable(model),
    ];
}

export const model = {
    title: "Model",
    every: data => refreshSeconds(data?.model && [data.model]),
    async load({ name, query }) {
        // The list, unlike a single model, is there while the model's sites are offline.
        const found = (await readModels()).find(entry => entry.id === name);
        if (!found) return {};
        const [shell, address] = [shellOf(query), nodeURL("/").href.slice(0, -1)];
        return { model: found, setup: { ...await read(withQuery("/page/setup", { model: name, shell, address })), shell } };
    },
    view: (data, { name, query }) => [h("h1", { tabindex: -1 }, name), data && details(data, query)],
};
