// What visitors see before a login.

import { h } from "../dom.js";
import { nodeURL, withQuery } from "../node.js";
import { errorMessage, field, link, section, table } from "../parts.js";
import { firstRows, maintenanceNotices, modelState, sortByState } from "./catalog.js";
import { certificate } from "./certificate.js";
import { logInWithLink, logInWithToken, rememberPlace, session } from "./session.js";

const ADDRESS = /(https?:\/\/[^\s<>]*[^\s<>.,;:!?)]|[\w.+-]+@[\w-]+(?:\.[\w-]+)+)/;

/** The operator's text, with its web and mail addresses as links. */
const withLinks = text => text.split(ADDRESS).map((part, index) =>
    index % 2 ? link(/^https?:\/\//.test(part) ? part : `mailto:${part}`, part) : part);

export const contact = () => session.site?.contact && h("p", {}, "Questions: ", withLinks(session.site.contact));

const tokenForm = isOnly => h("form", {
    class: "filter",
    onsubmit: event => {
        event.preventDefault();
        logInWithToken(new FormData(event.currentTarget).get("token").trim());
    },
}, h("div", { class: "long" }, field("Access token or API key", "token", { type: "password", required: true })),
h("button", { class: isOnly ? "strong" : null }, "Log in"));

const loginButton = login => link(nodeURL(withQuery("/login/page", { issuer: login.name })), `Log in with ${login.title}`, {
    class: "button strong", onclick: rememberPlace,
});

const linkButton = () => [
    h("p", {}, "Your login link works once. It logs this browser in, so open it on the computer that you want to use."),
    h("p", { class: "buttons" }, h("button", { type: "button", class: "strong", onclick: logInWithLink }, "Log in")),
];

const otherWaysIn = logins => logins.length
    ? [h("p", { class: "buttons" }, logins.map(loginButton)),
        h("details", {}, h("summary", {}, "I have an access token or an API key"), tokenForm(false))]
    : tokenForm(true);

function status(models) {
    const [rows, more] = firstRows(sortByState(models), "Log in to search them all.");
    return section("Models", maintenanceNotices(models), table("Models and their states", [
        { title: "Model", cell: model => model.id },
        { title: "State", cell: modelState },
    ], rows, { key: model => model.id, empty: "No model is listed here. Log in to see yours." }), more);
}

export function welcome() {
    const { site, siteProblem, problem } = session;
    if (!site || session.isLoggingIn) return siteProblem ? errorMessage(siteProblem) : h("p", { class: "none" }, "Loading …");
    return h("div", { class: "welcome" },
        h("h1", { tabindex: -1 }, site.title),
        h("p", { class: "about" }, withLinks(site.about ?? "Use language models from your browser, your scripts and your tools.")),
        h("div", {}, (problem ?? siteProblem) && errorMessage(problem ?? siteProblem)),
        session.link === null ? otherWaysIn(site.logins) : linkButton(),
        contact(),
        certificate(),
        site.models && status(site.models));
}
