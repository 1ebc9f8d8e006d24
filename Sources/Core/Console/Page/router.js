// Chooses a page by the URL's fragment, and loads its data.

import { h, morph, updateOwned } from "./dom.js";
import { hasToken, onToken, replicasAway } from "./node.js";
import { errorMessage } from "./parts.js";
import { notifyWatchers, watch } from "./watch.js";

const main = document.getElementById("main");

let pages;
/** The current page: `{ key, page, name, query }`. */
export let route;
/** The current page's loaded data and load error. */
let loaded = {};
let timer;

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
    return { hash, key, page: Object.hasOwn(pages, key) ? pages[key] : pages[""], name, query: new URLSearchParams(query) };
}

/** Loads the current page's data, and ignores what an earlier call still returns. */
export async function reload() {
    clearTimeout(timer);
    const requested = route = { ...route };
    const { page } = route;
    if (!page.load || !hasToken() || document.hidden) return;
    let result;
    replicasAway.clear();
    try {
        result = { data: await page.load(requested), isLoaded: true, away: [...replicasAway] };
    } catch (problem) {
        result = { ...loaded, problem };
    }
    if (route !== requested) return;
    loaded = result;
    notifyWatchers();
    const seconds = typeof page.every === "function" ? page.every(result.data) : page.every;
    if (seconds && result.problem?.code !== "role_too_low") timer = setTimeout(reload, seconds * 1000);
}

export const pageContent = () => [
    loaded.problem && errorMessage(loaded.problem),
    loaded.away?.length > 0 && h("p", { class: "notice", role: "status" },
        `This page lacks what only these replicas have, since they do not answer: ${loaded.away.join(", ")}.`),
    route.page.view(loaded.data, { ...route, isLoaded: loaded.isLoaded }),
];

/** Renders the main content, and the menu of these page keys. */
export function render(content, menu, currentKey) {
    morph(main, h("main", { id: "main" }, h("div", { "data-key": `${hasToken()} ${route.key} ${route.name}` }, content)));
    updateOwned(main);
    morph(document.getElementById("pages"), h("nav", { id: "pages", "aria-label": "Pages" }, hasToken() && menu.map(key =>
        h("a", { href: `#/${key}`, "aria-current": key === currentKey ? "page" : null }, pages[key].title))));
}

/**
 * @param pagesByKey pages by first URL segment. A page has a `title`, a `view(data, route)`, and perhaps a `load(route)` for its data,
 *     which is called again after `every` seconds: a number, or a function of the data.
 * @param draw calls `render`
 */
export function startRouter(pagesByKey, draw) {
    pages = pagesByKey;
    route = parse(location.hash);
    addEventListener("hashchange", () => {
        const before = route;
        route = parse(location.hash);
        // If only the filter changed, keep the current content until new data arrives.
        const isSame = before.key === route.key && before.name === route.name;
        loaded = isSame ? loaded : {};
        if (!isSame) main.replaceChildren();
        reload();
        draw();
        if (isSame) return;
        scrollTo(0, 0);
        main.querySelector("h1")?.focus({ preventScroll: true });
    });
    document.addEventListener("visibilitychange", reload);
    watch(draw);
    // Discard the previous user's data.
    onToken(() => {
        loaded = {};
        reload();
    });
    reload();
}
