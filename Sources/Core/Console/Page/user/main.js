// The users' page: its frame, and the choice between the welcome and the other pages.

import { h, morph } from "../dom.js";
import { duration } from "../format.js";
import { hasToken } from "../node.js";
import { pageContent, render, route, startRouter } from "../router.js";
import { batches } from "./batches.js";
import { certificate } from "./certificate.js";
import { chat } from "./chats.js";
import { help } from "./help.js";
import { expiryWarnings, keys } from "./keys.js";
import { model } from "./model.js";
import { models } from "./models.js";
import { logInAgain, logOut, secondsToLoginEnd, session, startSession, takeTicket } from "./session.js";
import { usage } from "./usage.js";
import { contact, welcome } from "./welcome.js";

const PAGES = { "": models, model, chat, tables: batches, batches, keys, usage, help };
const MENU = ["", "chat", "tables", "keys", "usage", "help"];
/** The menu's entry for a page that has none. Bookmarks may name Tables as `#/batches`. */
const MENU_KEYS = { model: "", batches: "tables" };

function loginWarning() {
    const seconds = secondsToLoginEnd();
    return h("div", { role: "status" }, seconds && h("p", { class: "notice" },
        `Your login ends in ${duration(seconds)}. What you have typed is kept. `,
        h("button", { type: "button", onclick: logInAgain }, "Log in again")));
}

const content = () => session.isUserChecked ? [loginWarning(), h("div", {}, expiryWarnings()), pageContent()]
    : h("p", { class: "none" }, "Loading …");

function draw() {
    const title = session.site?.title ?? "MeshNode";
    const isLoggedIn = hasToken() && session.link === null;
    render(isLoggedIn ? content() : welcome(), MENU, MENU_KEYS[route.key] ?? route.key);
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
