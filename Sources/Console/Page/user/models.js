// The models that the user may use.

import { h } from "../dom.js";
import { DASH, count, plural } from "../format.js";
import { field, link, table } from "../parts.js";
import { notifyWatchers } from "../watch.js";
import {
    abilities, firstRows, maintenanceNotices, modelLink, modelState, readModels, refreshSeconds, retirement, sortByState, startButton,
} from "./catalog.js";

const MAX_SITES_LISTED = 4;

let search = "";

function sites(model) {
    const names = model.sites.length > MAX_SITES_LISTED ? plural(model.sites.length, "site")
        : model.sites.map(site => site.site).join(", ");
    const classes = [...new Set(model.sites.flatMap(site => site.data_classes))];
    return [names, classes.length > 0 && h("span", { class: "detail" }, `Also takes data labelled ${classes.join(", ")}`)];
}

function list(models) {
    const words = search.toLowerCase().split(/\s+/);
    const found = models.filter(model => words.every(word => `${model.id} ${abilities(model)}`.toLowerCase().includes(word)));
    const [rows, more] = firstRows(sortByState(found), "Type a name to find the others.");
    return [
        h("p", { class: "lead" }, "Choose a model to try it here, and to use it from your own programs."),
        maintenanceNotices(models),
        h("div", { class: "filter", role: "search" }, field("Find by name or ability", "find", {
            type: "search", value: search,
            oninput: event => {
                search = event.target.value;
                notifyWatchers();
            },
        })),
        table("Your models, the running ones first", [
            { title: "Model", cell: model =>
                [link(modelLink(model.id), model.id), model.retires && h("span", { class: "detail" }, retirement(model))] },
            { title: "State", cell: modelState },
            { title: "Abilities", isWide: true, cell: model => abilities(model) || DASH },
            { title: "Context", isNumber: true, cell: model => count(model.context_tokens) },
            { title: "Your data goes to", cell: sites },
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
