// One model: its facts, and what to copy into other programs.

import { supportsChat } from "../chat.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { state } from "../marks.js";
import { nodeURL, read, withQuery } from "../node.js";
import { definitionList, filterForm, link, section, selectField, table } from "../parts.js";
import { snippet } from "../snippet.js";
import {
    capabilities, capabilityName, maintenanceNotices, modelLink, modelState, readModels, recommendation, refreshSeconds, retirement,
    startButton,
} from "./catalog.js";
import { chatLink } from "./chats.js";
import { canCreateKeys, keyForm, newKey, newKeyNotice } from "./keys.js";
import { destination, labelForm, labels, pathText, readProjects } from "./labels.js";

const SHELLS = [["posix", "macOS or Linux"], ["powershell", "Windows"]];
const shellOf = query => query.get("shell") ?? (navigator.userAgent.includes("Windows") ? "powershell" : "posix");

function keyStatus(placeholder) {
    if (newKey) return newKeyNotice(`The lines below contain your new key “${newKey.name}”.`);
    if (!canCreateKeys()) return h("p", {}, `Put your API key in place of ${placeholder}.`);
    return [h("p", {}, `Programs need an API key. Create one, or put one that you have in place of ${placeholder}.`), keyForm()];
}

function instructions(model, setup, query) {
    const client = setup.clients.find(entry => entry.name === query.get("client")) ?? setup.clients.find(entry => entry.name === "openai");
    const withKey = code => code.replaceAll(setup.keyPlaceholder, newKey?.key ?? setup.keyPlaceholder);
    return section("Use it from your computer",
        h("div", {}, keyStatus(setup.keyPlaceholder)),
        h("div", { "data-key": "choice" }, filterForm(modelLink(model.id),
            selectField("Program", "client", setup.clients.map(entry => [entry.name, entry.title]), client.name),
            selectField("System", "shell", SHELLS, shellOf(query)),
            setup.abilities.length > 1 && selectField("Example of", "ability",
                setup.abilities.map(name => [name, capabilityName(name)]), query.get("ability")))),
        client.warnings.map(warning => h("p", { class: "notice" }, `Note: ${warning}.`)),
        h("ol", { class: "steps", "data-key": `${client.name} ${setup.shell}` },
            client.steps.map(step => h("li", {}, h("p", {}, step.text), snippet(withKey(step.code), step.text)))));
}

const siteTable = model => section("Where your data goes", table("The sites that run this model", [
    { title: "Site", cell: site => [site.site, site.retires && h("span", { class: "detail" }, retirement(site))] },
    { title: "State", cell: site => state(site.state) },
    { title: "Prompts and answers", isWide: true, cell: pathText },
    { title: "Takes data", isWide: true,
        cell: site => `Without a label${site.data_classes.map(name => `, or labelled ${name}`).join("")}` },
], model.sites, { key: site => site.site, isStacked: true }),
h("p", { class: "muted" }, "Without a label, a request may run at any of these sites, whose operators can read it. "
    + `To choose one in a program, name the model ${model.id}@SITE.`));

const variantTable = model => section("Variants", table("The weights that answer under this name", [
    { title: "Variant", cell: variant => variant.id },
    { title: "Revision", isWide: true, cell: variant => variant.revision ?? "unknown" },
    { title: "Data type", cell: variant => variant.dtype ?? "unknown" },
    { title: "Sites", isWide: true, cell: variant => variant.sites.join(", ") },
], model.variants, { key: variant => `${variant.id} ${variant.sites}`, isStacked: true }),
model.variants.length > 1 && h("p", { class: "muted" }, "These are not known to be the same weights, so their answers may differ. "
    + `To choose one in a program, send a header such as Mesh-Require: variant=${model.variants[0].id}.`));

function details({ model, setup, projects }, query) {
    if (!model) return h("p", { class: "notice" }, "No model of this name is open to you. ", link("#/", "See your models"), ".");
    const isAbsent = model.state !== "running" && !model.start;
    return [
        h("p", { class: "lead", dir: "auto" }, model.description, recommendation(model)),
        definitionList([
            ["State", modelState(model)], ["Capabilities", capabilities(model) || null],
            ["Context", model.context_tokens && `${count(model.context_tokens)} tokens`],
        ]),
        h("div", {}, startButton(model), model.retires && h("p", { class: "notice" }, `${retirement(model)}.`),
            isAbsent && h("p", { class: "notice" },
                "This model is not running, and no site would start it for you now. Choose another, or ask the operators.")),
        maintenanceNotices([model]),
        labelForm([model], projects),
        destination(model),
        supportsChat(model) && h("p", { class: "buttons" }, link(chatLink(model.id), "Chat with it", { class: "button" })),
        instructions(model, setup, query),
        siteTable(model),
        variantTable(model),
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
        const [setup, projects] = await Promise.all([
            read(withQuery("/page/setup", { model: name, shell, address, ability: query.get("ability"), ...labels() })), readProjects(),
        ]);
        return { model: found, setup: { ...setup, shell }, projects };
    },
    view: (data, { name, query }) => [h("h1", { tabindex: -1 }, name), data && details(data, query)],
};
