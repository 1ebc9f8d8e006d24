// The models that the user may use.

import { h } from "../dom.js";
import { DASH, count, plural } from "../format.js";
import { field, link, table } from "../parts.js";
import { notifyWatchers } from "../watch.js";
import {
    capabilities, firstRows, maintenanceNotices, modelLink, modelState, readModels, recommendation, refreshSeconds, retirement,
    sortByState, startButton,
} from "./catalog.js";
import { passesCloud, siteNames } from "./labels.js";
import { onOtherUser } from "./work.js";

const MAX_SITES_LISTED = 4;

let search = "";
onOtherUser(() => search = "");

function sites(model) {
    const cloud = model.sites.some(passesCloud) ? ", some through Globus's cloud" : "";
    const names = model.sites.length > MAX_SITES_LISTED ? `${plural(model.sites.length, "site")}${cloud}` : siteNames(model.sites);
    const classes = [...new Set(model.sites.flatMap(site => site.data_classes))];
    return [names, classes.length > 0
        && h("span", { class: "detail" }, `You can label your data ${classes.join(" or ")}, to keep it to the sites that take it`)];
}

const searchText = model => `${model.id} ${capabilities(model)} ${model.description ?? ""}`.toLowerCase();

const name = model => [link(modelLink(model.id), model.id), recommendation(model),
    [model.description, retirement(model)].filter(Boolean).map(text => h("span", { class: "detail", dir: "auto" }, text))];

function list(models) {
    const words = search.toLowerCase().split(/\s+/);
    const found = models.filter(model => words.every(word => searchText(model).includes(word)));
    const [rows, more] = firstRows(sortByState(found), "Type a name to find the others.");
    return [
        h("p", { class: "lead" }, "Choose a model to use it from your own programs. Or stay here, to ", link("#/chat", "chat"),
            " or to ", link("#/tables", "get an answer for each row of a spreadsheet"), "."),
        maintenanceNotices(models),
        h("div", { class: "filter", role: "search" }, field("Find by name or capability", "find", {
            type: "search", value: search,
            oninput: event => {
                search = event.target.value;
                notifyWatchers();
            },
        })),
        table("Your models, the running ones first", [
            { title: "Model", cell: name },
            { title: "State", cell: modelState },
            { title: "Capabilities", isWide: true, cell: model => capabilities(model) || DASH },
            { title: "Context", isNumber: true, cell: model => count(model.context_tokens) },
            { title: "Your data goes to", isWide: true, cell: sites },
            { title: "", cell: startButton },
        ], rows, { key: model => model.id, isStacked: true, empty: "No model matches." }),
        more,
    ];
}

export const models = {
    title: "Models",
    every: refreshSeconds,
    load: readModels,
    view: data => [
        h("h1", { tabindex: -1 }, "Models"),
        data && (data.length ? list(data) : h("p", { class: "notice" },
            "You are logged in, but no model is open to your account. Ask this service's operators for access, "
            + "and give them the user name above.")),
    ],
};
