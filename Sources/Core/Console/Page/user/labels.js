// The data label and the project that the user has chosen. They apply to chats, snippets and batches alike.

import { h } from "../dom.js";
import { read } from "../node.js";
import { selectField } from "../parts.js";
import { reload } from "../router.js";
import { recall, remember } from "./work.js";

/**
 * @typedef {import("./catalog.js").Model} Model
 * @typedef {import("./catalog.js").Site} Site
 */

/** @type {Record<string, string>} */
const PATHS = { onSite: "Stay on the site's network", globusCloud: "Pass through Globus's cloud service", peer: "Go on to another site" };

/** @returns {{ dataClass?: string, project?: string }} */
export const labels = () => recall("labels") ?? {};

export function labelHeaders() {
    const { dataClass, project } = labels();
    return { ...dataClass && { "Mesh-Data-Class": dataClass }, ...project && { "OpenAI-Project": project } };
}

export const readProjects = async () => (await read("/v1/projects")).data;

/** @param {Site} site */
function takesLabel(site) {
    const { dataClass } = labels();
    return !dataClass || site.data_classes.includes(dataClass);
}

/**
 * The sites that may get the user's data.
 * @param {Model} model
 */
export const sitesOf = model => model.sites.filter(takesLabel);

/** @param {Site} site */
export const passesCloud = site => site.data_paths.includes("globusCloud");

/** @param {Site} site */
export const pathText = site => site.data_paths.map(path => PATHS[path] ?? path).join(", or ") || "The site does not say";

/**
 * The sites of a model in a few words, with the cloud if prompts pass it.
 * @param {Site[]} sites
 */
export const siteNames = sites => sites.map(site => passesCloud(site) ? `${site.site} (through Globus's cloud)` : site.site).join(", ");

/**
 * Says where requests for a model go, with the chosen label.
 * @param {Model} model
 */
export function destination(model) {
    const sites = sitesOf(model);
    if (!sites.length) return h("p", { class: "problem" }, `No site takes data labelled ${labels().dataClass} for this model.`);
    return h("p", { class: "muted" }, `Your data goes to ${sites.length > 1 ? "the sites" : "the site"} ${siteNames(sites)}.`);
}

/** @param {{ currentTarget: HTMLFormElement }} event */
function choose(event) {
    remember("labels", Object.fromEntries(new FormData(event.currentTarget)));
    reload();
}

/**
 * The fields for a label and a project, as far as there is a choice. A chosen label stays on offer, so that it is never dropped unseen.
 * @param {Model[]} models
 * @param {{ id: string, default: boolean }[]} projects
 */
export function labelForm(models, projects) {
    const { dataClass = "", project = "" } = labels();
    const classes = [...new Set([dataClass, ...models.flatMap(model => model.sites).flatMap(site => site.data_classes)])].filter(Boolean);
    const names = [...new Set([project, ...projects.map(entry => entry.id)])].filter(Boolean);
    const usual = projects.find(entry => entry.default)?.id;
    /** @type {(none: string, values: string[]) => string[][]} */
    const options = (none, values) => [["", none], ...values.sort().map(value => [value, value])];
    return h("form", { class: "filter", hidden: !classes.length && !names.length, onchange: choose },
        classes.length > 0 && selectField("Data label", "dataClass", options("none", classes), dataClass),
        names.length > 0 && selectField("Project", "project", options(usual ? `default (${usual})` : "none", names), project));
}
