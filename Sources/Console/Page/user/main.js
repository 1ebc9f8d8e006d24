// The users' page: its frame, and the choice between the welcome and the other pages.

import { h, morph } from "../dom.js";
import { hasToken } from "../node.js";
import { pageContent, render, route, startRouter } from "../router.js";
import { batches } from "./batches.js";
import { certificate } from "./certificate.js";
import { keys } from "./keys.js";
import { model } from "./model.js";
import { models } from "./models.js";
import { logOut, session, startSession, takeTicket } from "./session.js";
import { usage } from "./usage.js";
import { contact, welcome } from "./welcome.js";

const PAGES = { "": models, model, keys, usage, batches };
const MENU = ["", "keys", "usage", "batches"];

function draw() {
    const title = session.site?.title ?? "MeshNode";
    const isLoggedIn = hasToken() && session.link === null;
    render(isLoggedIn ? pageContent() : welcome(), MENU, route.key === "model" ? "" : route.key);
    document.title = isLoggedIn ? `${route.name || route.page.title} – ${title}` : title;
    morph(document.getElementById("header"), h("header", { id: "header" }, isLoggedIn && [
        h("a", { class: "name", href: "#/" }, title), h("span", { id: "user" }, session.user?.username),
        h("button", { type: "button", class: "quiet", onclick: logOut }, "Log out"),
    ]));
    morph(document.getElementById("footer"), h("footer", { id: "footer" }, isLoggedIn && [contact(), certificate()]));
}

const ticket = takeTicket();
startRouter(PAGES, draw);
startSession(ticket);
draw();
