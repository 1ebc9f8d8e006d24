// Routing, data loading and rendering of pages.

import { batches } from "./batches.js";
import { blocks } from "./blocks.js";
import { h, morph, updateOwned } from "./dom.js";
import { federation } from "./federation.js";
import { changed, known, start, watch } from "./known.js";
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
 * Pages by first URL segment. A page has a `title`, a `view(data, place)`, and, where it shows more than `known`, a `load(place)` for
 * its data, which is called again after `every` seconds.
 */
const PAGES = {
    "": overview, sites, models, requests, usage, batches, federation, blocks, events: log, try: tryIt, site, model, request,
};
const MENU = ["", "sites", "models", "requests", "usage", "batches", "federation", "blocks", "events", "try"];
/** The parent menu entry of each detail page. */
const ABOVE = { site: "sites", model: "models", request: "requests" };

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

let place = parse(location.hash);
/** The current page's loaded data and load error. */
let loaded = {};
let timer;

async function load() {
    clearTimeout(timer);
    const { page } = place;
    const wanted = place;
    if (!page.load || !hasToken() || document.hidden) return;
    let result;
    try {
        result = { data: await page.load(wanted), isLoaded: true };
    } catch (problem) {
        result = { ...loaded, problem };
    }
    if (place !== wanted) return;
    loaded = result;
    changed();
    if (page.every && result.problem?.status !== 403) timer = setTimeout(load, page.every * 1000);
}

function go() {
    const before = place;
    place = parse(location.hash);
    // If only the filter changed, keep the current content until new data arrives.
    const isSame = before.key === place.key && before.name === place.name;
    loaded = isSame ? loaded : {};
    if (!isSame) main.replaceChildren();
    load();
    draw();
    if (isSame) return;
    scrollTo(0, 0);
    main.querySelector("h1")?.focus({ preventScroll: true });
}

const complaint = problem => h("p", { class: "problem", role: "alert" }, problem.message);

function logIn() {
    return h("form", {
        class: "login",
        onsubmit: event => {
            event.preventDefault();
            known.problem = null;
            setToken(new FormData(event.currentTarget).get("token").trim());
            load();
        },
    }, h("h1", {}, "See the mesh"),
    h("p", {}, "This page shows what your token may see: viewing needs the viewer role, and changes need the operator role. "
        + "The token is stored in this tab only."),
    field("Token", "token", { type: "password", required: true, autofocus: true }), h("button", { class: "strong" }, "Show the mesh"),
    known.problem && complaint(known.problem));
}

function content() {
    if (!hasToken()) return logIn();
    if (!known.mesh) return known.problem ? complaint(known.problem) : h("p", { class: "none" }, "Loading the mesh …");
    return [
        loaded.problem && complaint(loaded.problem),
        place.page.view(loaded.data, { ...place, isLoaded: loaded.isLoaded }),
    ];
}

function draw() {
    const { mesh } = known;
    morph(main, h("main", { id: "main" }, h("div", { "data-key": `${hasToken()} ${place.key} ${place.name}` }, content())));
    updateOwned(main);
    document.title = mesh && hasToken() ? `${place.page.title} – ${mesh.federation}` : "MeshNode";
    find("where").textContent = mesh ? `${mesh.federation}, seen from ${mesh.self.site}/${mesh.self.node}` : "";
    const link = known.problem ? [mark("bad"), "no response"] : known.isLive ? [mark("good"), "live"] : [mark("begins"), "connecting"];
    morph(find("link"), h("span", { id: "link", role: "status" }, mesh && link));
    find("forget").hidden = !hasToken();
    const shown = ABOVE[place.key] ?? place.key;
    morph(find("pages"), h("nav", { id: "pages", "aria-label": "Pages" }, hasToken() && MENU.map(key =>
        h("a", { href: `#/${key}`, "aria-current": key === shown ? "page" : null }, PAGES[key].title))));
}

find("forget").onclick = () => {
    known.problem = null;
    setToken(null);
};
addEventListener("hashchange", go);
document.addEventListener("visibilitychange", load);
watch(draw);
// On a token change, discard the previous user's data and any in-flight load. Must precede `start`, which renders.
onToken(() => {
    place = { ...place };
    loaded = {};
});
start();
load();
draw();
