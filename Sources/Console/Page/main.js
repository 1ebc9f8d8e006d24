// Routing, data loading and rendering of pages.

import { batches } from "./batches.js";
import { blocks } from "./blocks.js";
import { h, morph, updateOwned } from "./dom.js";
import { federation } from "./federation.js";
import { notifyWatchers, start, store, watch } from "./known.js";
import { log } from "./log.js";
import { mark } from "./marks.js";
import { model } from "./model.js";
import { models } from "./models.js";
import { hasToken, onToken, setToken } from "./node.js";
import { overview } from "./overview.js";
import { field } from "./parts.js";
import { request } from "./request.js";
import { requests } from "./requests.js";
import { site } from "./site.js";
import { sites } from "./sites.js";
import { tryIt } from "./try.js";
import { usage } from "./usage.js";

/**
 * Pages by first URL segment. A page has a `title`, a `view(data, route)`, and, where it shows more than `store`, a `load(route)` for
 * its data, which is called again after `every` seconds.
 */
const PAGES = {
    "": overview, sites, models, requests, usage, batches, federation, blocks, events: log, try: tryIt, site, model, request,
};
const MENU = ["", "sites", "models", "requests", "usage", "batches", "federation", "blocks", "events", "try"];
/** The parent menu entry of each detail page. */
const PARENTS = { site: "sites", model: "models", request: "requests" };

const find = id => document.getElementById(id);
const main = find("main");

/** `#/site/alpha?x=1` → `{ key, page, name, query }` */
function parse(hash) {
    const [path, query = ""] = hash.replace(/^#\/?/, "").split(/\?(.*)/s);
    const [key, ...rest] = path.split("/");
    let name = rest.join("/");
    try {
        name = decodeURIComponent(name);
    } catch {
        // Use the name undecoded.
    }
    return { hash, key, page: PAGES[key] ?? overview, name, query: new URLSearchParams(query) };
}

let route = parse(location.hash);
/** The current page's loaded data and load error. */
let loaded = {};
let timer;

async function load() {
    clearTimeout(timer);
    const { page } = route;
    const requested = route;
    if (!page.load || !hasToken() || document.hidden) return;
    let result;
    try {
        result = { data: await page.load(requested), isLoaded: true };
    } catch (problem) {
        result = { ...loaded, problem };
    }
    if (route !== requested) return;
    loaded = result;
    notifyWatchers();
    if (page.every && result.problem?.status !== 403) timer = setTimeout(load, page.every * 1000);
}

function navigate() {
    const before = route;
    route = parse(location.hash);
    // If only the filter changed, keep the current content until new data arrives.
    const isSame = before.key === route.key && before.name === route.name;
    loaded = isSame ? loaded : {};
    if (!isSame) main.replaceChildren();
    load();
    draw();
    if (isSame) return;
    scrollTo(0, 0);
    main.querySelector("h1")?.focus({ preventScroll: true });
}

const errorMessage = problem => h("p", { class: "problem", role: "alert" }, problem.message);

function loginForm() {
    return h("form", {
        class: "login",
        onsubmit: event => {
            event.preventDefault();
            store.problem = null;
            setToken(new FormData(event.currentTarget).get("token").trim());
            load();
        },
    }, h("h1", {}, "See the mesh"),
    h("p", {}, "This page shows what your token may see: viewing needs the viewer role, and changes need the operator role. "
        + "The token is stored in this tab only."),
    field("Token", "token", { type: "password", required: true, autofocus: true }), h("button", { class: "strong" }, "Show the mesh"),
    store.problem && errorMessage(store.problem));
}

function content() {
    if (!hasToken()) return loginForm();
    if (!store.mesh) return store.problem ? errorMessage(store.problem) : h("p", { class: "none" }, "Loading the mesh …");
    return [
        loaded.problem && errorMessage(loaded.problem),
        route.page.view(loaded.data, { ...route, isLoaded: loaded.isLoaded }),
    ];
}

function draw() {
    const { mesh } = store;
    morph(main, h("main", { id: "main" }, h("div", { "data-key": `${hasToken()} ${route.key} ${route.name}` }, content())));
    updateOwned(main);
    document.title = mesh && hasToken() ? `${route.page.title} – ${mesh.federation}` : "MeshNode";
    find("where").textContent = mesh ? `${mesh.federation}, seen from ${mesh.self.site}/${mesh.self.node}` : "";
    const link = store.problem ? [mark("bad"), "no response"] : store.isLive ? [mark("good"), "live"] : [mark("begins"), "connecting"];
    morph(find("link"), h("span", { id: "link", role: "status" }, mesh && link));
    find("forget").hidden = !hasToken();
    const currentKey = PARENTS[route.key] ?? route.key;
    morph(find("pages"), h("nav", { id: "pages", "aria-label": "Pages" }, hasToken() && MENU.map(key =>
        h("a", { href: `#/${key}`, "aria-current": key === currentKey ? "page" : null }, PAGES[key].title))));
}

find("forget").onclick = () => {
    store.problem = null;
    setToken(null);
};
addEventListener("hashchange", navigate);
document.addEventListener("visibilitychange", load);
watch(draw);
// On a token change, discard the previous user's data and any in-flight load. Must precede `start`, which renders.
onToken(() => {
    route = { ...route };
    loaded = {};
});
start();
load();
draw();
