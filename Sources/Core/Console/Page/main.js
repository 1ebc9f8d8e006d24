// The console: its pages and its frame.

import { batches } from "./batches.js";
import { blocks } from "./blocks.js";
import { h, morph } from "./dom.js";
import { federation } from "./federation.js";
import { start, store } from "./known.js";
import { log } from "./log.js";
import { mark } from "./marks.js";
import { model } from "./model.js";
import { models } from "./models.js";
import { hasToken, onToken, read, setToken } from "./node.js";
import { overview } from "./overview.js";
import { errorMessage, field } from "./parts.js";
import { request } from "./request.js";
import { requests } from "./requests.js";
import { pageContent, render, route, startRouter } from "./router.js";
import { site } from "./site.js";
import { sites } from "./sites.js";
import { tryIt } from "./try.js";
import { usage } from "./usage.js";
import { users } from "./users.js";

const PAGES = {
    "": overview, sites, models, requests, usage, batches, federation, users, blocks, events: log, try: tryIt, site, model, request,
};
const MENU = ["", "sites", "models", "requests", "usage", "batches", "federation", "users", "blocks", "events", "try"];
/** The parent menu entry of each detail page. */
const PARENTS = { site: "sites", model: "models", request: "requests" };

const find = id => document.getElementById(id);

function loginForm() {
    return h("form", {
        class: "login",
        onsubmit: event => {
            event.preventDefault();
            store.problem = null;
            setToken(new FormData(event.currentTarget).get("token").trim());
        },
    }, h("h1", {}, "See the mesh"),
    h("p", {}, "This page shows what your access token may see: viewing needs the viewer role, and changes need the operator role. "
        + "The token is stored in this tab only."),
    field("Access token", "token", { type: "password", required: true, autofocus: true }),
    h("button", { class: "strong" }, "Show the mesh"),
    store.problem && errorMessage(store.problem));
}

function content() {
    if (!hasToken()) return loginForm();
    if (!store.mesh) return store.problem ? errorMessage(store.problem) : h("p", { class: "none" }, "Loading the mesh …");
    return pageContent();
}

function draw() {
    const { mesh } = store;
    render(content(), MENU, PARENTS[route.key] ?? route.key);
    document.title = mesh && hasToken() ? `${route.page.title} – ${mesh.federation}` : "MeshNode";
    find("where").textContent = mesh ? `${mesh.federation}, seen from ${mesh.self.site}/${mesh.self.node}` : "";
    const link = store.problem ? [mark("bad"), "no response"] : store.isLive ? [mark("good"), "live"] : [mark("begins"), "connecting"];
    morph(find("link"), h("span", { id: "link", role: "status" }, mesh && link));
    find("forget").hidden = !hasToken();
    find("menu").hidden = !hasToken();
}

/** Hides the buttons that the token's role could not use. */
async function readRole() {
    const user = hasToken() && await read("/v1/whoami").catch(() => null);
    document.body.classList.toggle("read-only", user?.role === "viewer");
}

onToken(readRole);
readRole();
find("forget").onclick = () => {
    store.problem = null;
    setToken(null);
};
find("menu").onclick = () => find("menu").setAttribute("aria-expanded", find("menu").matches("[aria-expanded=false]"));
find("pages").addEventListener("click", () => find("menu").setAttribute("aria-expanded", false));
// The router discards a previous user's data, so it must precede `start`, which renders.
startRouter(PAGES, draw);
start();
draw();
