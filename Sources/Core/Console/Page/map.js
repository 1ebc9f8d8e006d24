// The mesh from this node's point of view, live.

import { h, morph, registerOwner, s } from "./dom.js";
import { duration, now, plural } from "./format.js";
import { store, watchRequests } from "./known.js";
import { isLocalSite, load, siteState } from "./mesh.js";
import { layout } from "./places.js";
import { findingsAbout, siteLink, worstStyle } from "./troubles.js";
import { STATE_STYLES, outcomeKind } from "./words.js";

/** Above these counts, sites are drawn as dots and models are shown as a count. */
const MAX_NAMED_SITES = 24;
const MAX_DESCRIBED_SITES = 10;
const MAX_SITES_WITH_MODEL_LIST = 6;
const MAX_MODEL_MARKERS = 6;
const FLIGHT_MILLISECONDS = 900;
const MAX_FLIGHTS = 40;
/** How far out on a broken link its cross is: beyond the labels of the center. */
const CROSS_SHARE = 0.7;

/** The container for the map. */
export const map = () => h("div", { class: "map", "data-own": "map" });

let container;
let spots = new Map();
const resizeObserver = new ResizeObserver(() => draw());

registerOwner("map", element => {
    if (container !== element) {
        resizeObserver.disconnect();
        resizeObserver.observe(element);
        container = element;
    }
    draw();
});

function draw() {
    const { mesh } = store;
    const width = container.clientWidth;
    if (!mesh || !width) return;
    const isNarrow = width < 560;
    const siteCount = mesh.sites.length;
    const isCrowded = siteCount > (isNarrow ? MAX_DESCRIBED_SITES : MAX_NAMED_SITES);
    const isListed = siteCount <= MAX_SITES_WITH_MODEL_LIST && !isNarrow;
    const height = Math.round(isNarrow
        ? width * (siteCount < 4 ? 0.45 : 1.05) : Math.min(Math.max(width * (siteCount < 4 ? 0.39 : 0.66), 300), 600));
    const margins = isCrowded ? { side: isNarrow ? 30 : 56, end: 30 } : { side: isNarrow ? 58 : 100, end: isListed ? 84 : 60 };
    const positions = layout(mesh, width, height, margins, isCrowded);
    const localSite = mesh.sites.find(site => isLocalSite(mesh, site));
    spots = new Map(positions.sites.map(entry => [entry.site.site, entry]));
    spots.set(mesh.self.site, positions.center);
    const sent = recentRequestsBySite();
    const next = s("svg", {
        viewBox: `0 0 ${width} ${height}`, width, height, class: isCrowded ? "crowded" : null, role: "group",
        "aria-label": "Map of the mesh; the Sites table has the same information",
    },
    // Rings would run through the names, so only a map of dots has them.
    isCrowded && positions.rings.map(ring => s("g", { class: "ring", "aria-hidden": "true" },
        s("ellipse", { cx: positions.center.x, cy: positions.center.y, rx: ring.rx, ry: ring.ry }),
        s("text", { x: positions.center.x, y: positions.center.y - ring.ry - 4 }, duration(ring.milliseconds / 1000)))),
    positions.sites.map(entry => wire(positions.center, entry, sent.get(entry.site.site) ?? 0)),
    s("g", { class: "flights", "data-key": "/flights", "data-own": "flights", "aria-hidden": "true" }),
    positions.sites.map(entry => spot(mesh, entry, { isCrowded, isListed, isNarrow })),
    localSite && spot(mesh, { site: localSite, ...positions.center }, { isCrowded, isListed, isNarrow, isSelf: true }));
    if (container.firstChild) morph(container.firstChild, next);
    else container.append(next);
}

const lastMinute = () => store.sent.filter(entry => entry.second >= now() / 1000 - 60);

/** Requests of the last minute that this node did not report individually. */
export const unreportedCount = () => lastMinute().reduce((sum, entry) => sum + (entry.site === null ? entry.number : 0), 0);

/** Requests that went to each site in the last minute. */
export function recentRequestsBySite() {
    const sent = new Map();
    for (const { site, number } of lastMinute()) if (site !== null) sent.set(site, (sent.get(site) ?? 0) + number);
    return sent;
}

function wire(center, { site, link, x, y }, sent) {
    const isDown = link.state === "down";
    const cross = { x: center.x + (x - center.x) * CROSS_SHARE, y: center.y + (y - center.y) * CROSS_SHARE };
    return s("g", {
        class: `wire ${isDown ? "down" : ""} ${link.isOutbound ? "outbound" : ""}`, "data-key": `/wire/${site.site}`, "aria-hidden": "true",
    },
        s("line", { x1: center.x, y1: center.y, x2: x, y2: y, "stroke-width": 1 + Math.min(Math.log2(1 + sent), 6) * 0.7 }),
        isDown && s("path", { d: `M${cross.x - 5} ${cross.y - 5}l10 10m0-10-10 10` }));
}

/** One site: a ring that fills with its load, its state as a shape, its name, and its models. */
function spot(mesh, { site, link, x, y }, { isCrowded, isListed, isNarrow, isSelf = false }) {
    const stateName = siteState(site);
    const style = worstStyle("site", site.site) ?? STATE_STYLES[stateName] ?? "idle";
    const { running, slots, waiting } = load(site.models);
    const isNamed = !isCrowded || isSelf || style === "bad" || style === "doubt";
    const radius = isCrowded && !isSelf ? 5 : isListed ? 16 : 11;
    const label = [site.site, stateName, findingsAbout("site", site.site)[0]?.what, plural(site.models.length, "model"),
        slots && `${running} of ${slots} slots busy`,
        link && (link.milliseconds === null ? null : `${duration(link.milliseconds / 1000)} away`),
        link?.isOutbound && `reached via ${link.via.join(", ") || "no node"}`].filter(Boolean).join(", ");
    return s("a", {
        class: `spot ${style} ${isSelf ? "self" : ""}`, href: siteLink(site.site), "data-key": site.site, "aria-label": label,
        transform: `translate(${x} ${y})`, tabindex: isCrowded ? -1 : null,
    },
    s("title", {}, label),
    s("circle", { r: radius, class: "disc" }),
    radius > 5 && slots > 0 && s("circle", {
        r: radius, class: "load", pathLength: 100, "stroke-dasharray": `${100 * Math.min(running / slots, 1)} 100`,
        transform: "rotate(-90)",
    }),
    radius > 5 && s("g", { class: "state" }, shape(style)),
    isNamed && s("text", { class: "name", y: radius + 16 }, truncate(site.site)),
    !isCrowded && mesh.sites.length <= MAX_DESCRIBED_SITES && [
        s("text", { class: "more", y: radius + 31 }, style !== "good" ? stateName : link?.isOutbound ? "outbound only"
            : isSelf ? (isNarrow ? "" : "this node's site") : link?.milliseconds ? duration(link.milliseconds / 1000) : ""),
        isListed ? modelList(site.models, radius + 49) : modelMarkers(site.models, radius + 41),
    ],
    waiting > 0 && !isCrowded && s("text", { class: "waiting", x: radius + 6, y: 4 }, `+${waiting}`));
}

function shape(style) {
    if (style === "good") return s("circle", { r: 4 });
    if (style === "bad") return s("path", { d: "M-4-4h8v8h-8z" });
    if (style === "doubt") return s("path", { d: "M0-5 5 4H-5z" });
    return s("circle", { r: 3.5, class: "open" });
}

const truncate = name => name.length > 28 ? `${name.slice(0, 27)}…` : name;

/** Lists models by name, if there is room. */
function modelList(models, y) {
    const visible = models.slice(0, models.length > MAX_MODEL_MARKERS ? MAX_MODEL_MARKERS - 1 : MAX_MODEL_MARKERS);
    const left = -Math.max(...visible.map(model => truncate(model.id).length), 0) * 3.1;
    return s("g", { class: "pips list", transform: `translate(${left} ${y})` },
        visible.map((model, index) => s("g", { transform: `translate(0 ${index * 16})` },
            modelMarker(STATE_STYLES[model.state] ?? "idle", -8), s("text", { x: 2, y: 4 }, truncate(model.id)))),
        models.length > visible.length && s("text", { x: 2, y: visible.length * 16 + 4 }, `and ${models.length - visible.length} more`));
}

/** Model markers: filled for running, half-filled for starting, empty for stopped, a cross for failed. */
function modelMarkers(models, y) {
    const visible = models.slice(0, MAX_MODEL_MARKERS);
    const left = -(visible.length - 1) * 5;
    return s("g", { class: "pips", transform: `translate(${left} ${y})` },
        visible.map((model, index) => modelMarker(STATE_STYLES[model.state] ?? "idle", index * 10)),
        models.length > MAX_MODEL_MARKERS && s("text", { x: MAX_MODEL_MARKERS * 10, y: 4 }, `+${models.length - MAX_MODEL_MARKERS}`));
}

function modelMarker(style, x) {
    const transform = `translate(${x} 0)`;
    if (style === "good") return s("circle", { r: 3, transform });
    if (style === "begins") return s("g", { transform }, s("circle", { r: 3, class: "open" }), s("path", { d: "M0-3a3 3 0 0 1 0 6z" }));
    if (style === "bad") return s("path", { d: "M-3-3l6 6m0-6-6 6", class: "open", transform });
    return s("circle", { r: 3, class: "open", transform });
}

// Request animations. Requests are reported when they finish: a dot was answered, a square failed.

const reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

watchRequests(request => {
    const [from, to] = [spots.get(store.mesh?.self.site), spots.get(request.site)];
    const flights = container?.querySelector(".flights");
    if (!from || !to || !flights || document.hidden || reducedMotion.matches || flights.childElementCount >= MAX_FLIGHTS) return;
    const isBad = STATE_STYLES[outcomeKind(request.outcome)] === "bad";
    const flight = isBad ? s("path", { d: "M-4-4h8v8h-8z", class: "bad" }) : s("circle", { r: 3.5 });
    flights.append(flight);
    const at = position => `translate(${position.x}px, ${position.y}px)`;
    const keyframes = from === to
        ? [{ transform: `${at(from)} scale(3)`, opacity: 0.7 }, { transform: `${at(from)} scale(7)`, opacity: 0 }]
        : [{ transform: at(from) }, { transform: at(to) }];
    flight.animate(keyframes, { duration: FLIGHT_MILLISECONDS, easing: "ease-in-out" }).onfinish = () => flight.remove();
});

const legendEntry = (text, ...symbol) => h("li", {}, s("svg", { viewBox: "-8 -8 16 16", "aria-hidden": "true" }, symbol), text);

export const legend = () => h("ul", { class: "legend", "aria-label": "Legend" },
    legendEntry("load", s("g", { class: "spot" },
        s("circle", { r: 6, class: "disc" }), s("path", { d: "M0-6a6 6 0 0 1 4.2 10.2", class: "load" }))),
    legendEntry("requests", s("g", { class: "wire" }, s("line", { x1: -8, x2: 8, "stroke-width": 4 }))),
    Object.entries({ "model running": "good", starting: "begins", stopped: "idle", down: "bad" }).map(([name, style]) =>
        legendEntry(name, s("g", { class: "pips" }, modelMarker(style, 3)))));
