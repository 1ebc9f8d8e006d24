// The mesh from this node's point of view, live.

import { h, morph, owner, s } from "./dom.js";
import { many, span } from "./format.js";
import { known, now, watchRequests } from "./known.js";
import { isOwn, load, siteState } from "./mesh.js";
import { places } from "./places.js";
import { findingsAbout, siteLink, worstLook } from "./troubles.js";
import { LOOKS, outcomeKind } from "./words.js";

/** Above these counts, sites are drawn as dots and models are shown as a count. */
const NAMED = 24;
const DESCRIBED = 10;
const LISTED = 6;
const PIPS = 6;
const FLIGHT_MILLISECONDS = 900;
const FLIGHTS = 40;

/** The container for the map. */
export const map = () => h("div", { class: "map", "data-own": "map" });

let box;
let spots = new Map();
const size = new ResizeObserver(() => draw());

owner("map", place => {
    if (box !== place) {
        size.disconnect();
        size.observe(place);
        box = place;
    }
    draw();
});

function draw() {
    const { mesh } = known;
    const width = box.clientWidth;
    if (!mesh || !width) return;
    const isNarrow = width < 560;
    const number = mesh.sites.length;
    const isCrowded = number > (isNarrow ? DESCRIBED : NAMED);
    const isListed = number <= LISTED && !isNarrow;
    const height = Math.round(isNarrow
        ? width * (number < 4 ? 0.7 : 1.05) : Math.min(Math.max(width * (number < 4 ? 0.39 : 0.56), 300), 600));
    const margins = isCrowded ? { side: isNarrow ? 30 : 56, end: 30 } : { side: isNarrow ? 58 : 100, end: isListed ? 84 : 60 };
    const found = places(mesh, width, height, margins);
    const own = mesh.sites.find(site => isOwn(mesh, site));
    spots = new Map(found.sites.map(one => [one.site.site, one]));
    spots.set(mesh.self.site, found.center);
    const sent = sentLately();
    const next = s("svg", {
        viewBox: `0 0 ${width} ${height}`, width, height, class: isCrowded ? "crowded" : null, role: "group",
        "aria-label": "Map of the mesh; the Sites table has the same information",
    },
    found.rings.map(ring => s("g", { class: "ring", "aria-hidden": "true" },
        s("ellipse", { cx: found.center.x, cy: found.center.y, rx: ring.rx, ry: ring.ry }),
        s("text", { x: found.center.x, y: found.center.y - ring.ry - 4 }, span(ring.milliseconds / 1000)))),
    found.sites.map(one => wire(found.center, one, sent.get(one.site.site) ?? 0)),
    s("g", { class: "flights", "data-key": "/flights", "data-own": "flights", "aria-hidden": "true" }),
    found.sites.map(one => spot(mesh, one, { isCrowded, isListed, isNarrow })),
    own && spot(mesh, { site: own, ...found.center }, { isCrowded, isListed, isNarrow, isSelf: true }));
    if (box.firstChild) morph(box.firstChild, next);
    else box.append(next);
}

const lately = () => known.sent.filter(one => one.second >= now() / 1000 - 60);

/** Requests of the last minute that this node did not report individually. */
export const notTold = () => lately().reduce((sum, one) => sum + (one.site === null ? one.number : 0), 0);

/** Requests that went to each site in the last minute. */
export function sentLately() {
    const sent = new Map();
    for (const { site, number } of lately()) if (site !== null) sent.set(site, (sent.get(site) ?? 0) + number);
    return sent;
}

function wire(center, { site, link, x, y }, sent) {
    const isDown = link.state === "down";
    const middle = { x: (center.x + x) / 2, y: (center.y + y) / 2 };
    return s("g", {
        class: `wire ${isDown ? "down" : ""} ${link.isOutbound ? "outbound" : ""}`, "data-key": `/wire/${site.site}`, "aria-hidden": "true",
    },
        s("line", { x1: center.x, y1: center.y, x2: x, y2: y, "stroke-width": 1 + Math.min(Math.log2(1 + sent), 6) * 0.7 }),
        isDown && s("path", { d: `M${middle.x - 5} ${middle.y - 5}l10 10m0-10-10 10` }));
}

/** One site: a ring that fills with its load, its state as a shape, its name, and its models. */
function spot(mesh, { site, link, x, y }, { isCrowded, isListed, isNarrow, isSelf = false }) {
    const word = siteState(site);
    const look = worstLook("site", site.site) ?? LOOKS[word] ?? "idle";
    const { running, slots, waiting } = load(site.models);
    const isNamed = !isCrowded || isSelf || look === "bad" || look === "doubt";
    const radius = isCrowded && !isSelf ? 5 : isListed ? 16 : 11;
    const told = [site.site, word, findingsAbout("site", site.site)[0]?.what, many(site.models.length, "model"), slots && `${running} of ${slots} slots busy`,
        link && (link.milliseconds === null ? null : `${span(link.milliseconds / 1000)} away`),
        link?.isOutbound && `reached via ${link.via.join(", ") || "no node"}`].filter(Boolean).join(", ");
    return s("a", {
        class: `spot ${look} ${isSelf ? "self" : ""}`, href: siteLink(site.site), "data-key": site.site, "aria-label": told,
        transform: `translate(${x} ${y})`, tabindex: isCrowded ? -1 : null,
    },
    s("title", {}, told),
    s("circle", { r: radius, class: "disc" }),
    radius > 5 && slots > 0 && s("circle", {
        r: radius, class: "load", pathLength: 100, "stroke-dasharray": `${100 * Math.min(running / slots, 1)} 100`,
        transform: "rotate(-90)",
    }),
    radius > 5 && s("g", { class: "state" }, shape(look)),
    isNamed && s("text", { class: "name", y: radius + 16 }, cut(site.site)),
    !isCrowded && mesh.sites.length <= DESCRIBED && [
        s("text", { class: "more", y: radius + 31 }, look !== "good" ? word : link?.isOutbound ? "outbound only"
            : isSelf ? (isNarrow ? "" : "this node's site") : link?.milliseconds ? span(link.milliseconds / 1000) : ""),
        isListed ? list(site.models, radius + 49) : pips(site.models, radius + 41),
    ],
    waiting > 0 && !isCrowded && s("text", { class: "waiting", x: radius + 6, y: 4 }, `+${waiting}`));
}

function shape(look) {
    if (look === "good") return s("circle", { r: 4 });
    if (look === "bad") return s("path", { d: "M-4-4h8v8h-8z" });
    if (look === "doubt") return s("path", { d: "M0-5 5 4H-5z" });
    return s("circle", { r: 3.5, class: "open" });
}

const cut = name => name.length > 28 ? `${name.slice(0, 27)}…` : name;

/** Lists models by name, if there is room. */
function list(models, y) {
    const shown = models.slice(0, models.length > PIPS ? PIPS - 1 : PIPS);
    const left = -Math.max(...shown.map(model => cut(model.id).length), 0) * 3.1;
    return s("g", { class: "pips list", transform: `translate(${left} ${y})` },
        shown.map((model, index) => s("g", { transform: `translate(0 ${index * 16})` },
            pip(LOOKS[model.state] ?? "idle", -8), s("text", { x: 2, y: 4 }, cut(model.id)))),
        models.length > shown.length && s("text", { x: 2, y: shown.length * 16 + 4 }, `and ${models.length - shown.length} more`));
}

/** Model markers: filled for running, half-filled for starting, empty for cold, a cross for failed. */
function pips(models, y) {
    const shown = models.slice(0, PIPS);
    const left = -(shown.length - 1) * 5;
    return s("g", { class: "pips", transform: `translate(${left} ${y})` },
        shown.map((model, index) => pip(LOOKS[model.state] ?? "idle", index * 10)),
        models.length > PIPS && s("text", { x: PIPS * 10, y: 4 }, `+${models.length - PIPS}`));
}

function pip(look, x) {
    const place = `translate(${x} 0)`;
    if (look === "good") return s("circle", { r: 3, transform: place });
    if (look === "begins") return s("g", { transform: place }, s("circle", { r: 3, class: "open" }), s("path", { d: "M0-3a3 3 0 0 1 0 6z" }));
    if (look === "bad") return s("path", { d: "M-3-3l6 6m0-6-6 6", class: "open", transform: place });
    return s("circle", { r: 3, class: "open", transform: place });
}

// Request animations. Requests are reported when they finish: a dot was answered, a square failed.

const isCalm = matchMedia("(prefers-reduced-motion: reduce)");

watchRequests(request => {
    const [from, to] = [spots.get(known.mesh?.self.site), spots.get(request.site)];
    const flights = box?.querySelector(".flights");
    if (!from || !to || !flights || document.hidden || isCalm.matches || flights.childElementCount >= FLIGHTS) return;
    const isBad = LOOKS[outcomeKind(request.outcome)] === "bad";
    const flight = isBad ? s("path", { d: "M-4-4h8v8h-8z", class: "bad" }) : s("circle", { r: 3.5 });
    flights.append(flight);
    const at = place => `translate(${place.x}px, ${place.y}px)`;
    const way = from === to
        ? [{ transform: `${at(from)} scale(3)`, opacity: 0.7 }, { transform: `${at(from)} scale(7)`, opacity: 0 }]
        : [{ transform: at(from) }, { transform: at(to) }];
    flight.animate(way, { duration: FLIGHT_MILLISECONDS, easing: "ease-in-out" }).onfinish = () => flight.remove();
});

/** The map legend. */
export const legend = () => h("p", { class: "legend" },
    "Distance from the center is round-trip time. The ring around a site fills with its load. A thicker line means more requests "
    + "in the last minute. Small circles are models: filled is running, half-filled is starting, empty is cold, a cross is unavailable.");
