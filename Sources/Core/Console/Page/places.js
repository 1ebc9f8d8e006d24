// Map layout: this node's site is at the center, the others around it in name order, at a distance that grows with
// round-trip time. A slow link is long, and an unreachable site is at the edge.

import { isLocalSite, linkTo } from "./mesh.js";

/** Fractions of the distance from the center to the edge. */
const NEAREST = { dot: 0.42, named: 0.66 };
const FARTHEST = 0.92;

/** The map's range, in powers of ten of milliseconds. It only grows, so sites do not jump when a time crosses a boundary. */
let low = Infinity;
let high = -Infinity;

/** `{ center, sites: [{ site, link, x, y }], rings: [{ milliseconds, rx, ry }] }` for a map of the given size in pixels. */
export function layout(mesh, width, height, { side, end }, isCrowded) {
    const nearest = isCrowded ? NEAREST.dot : NEAREST.named;
    const center = { x: width / 2, y: height / 2 - end / 3 };
    const [rx, ry] = [width / 2 - side, height / 2 - end];
    const others = mesh.sites.filter(site => !isLocalSite(mesh, site)).map(site => ({ site, link: linkTo(mesh, site) }));
    const measured = others.map(other => other.link.milliseconds).filter(milliseconds => milliseconds > 0);
    if (measured.length) {
        low = Math.min(low, Math.floor(Math.log10(Math.min(...measured))));
        high = Math.max(high, Math.ceil(Math.log10(Math.max(...measured))), low + 1);
    }
    const share = milliseconds => nearest + (FARTHEST - nearest) * (Math.log10(milliseconds) - low) / (high - low);
    const sites = others.map(({ site, link }, index) => {
        // Start at the left, so that two sites are side by side and not stacked.
        const angle = Math.PI + 2 * Math.PI * index / others.length;
        const distance = link.state === "down" ? 1 : link.milliseconds > 0 ? share(link.milliseconds) : nearest;
        return { site, link, x: center.x + Math.cos(angle) * rx * distance, y: center.y + Math.sin(angle) * ry * distance };
    });
    const rings = [];
    for (let decade = low; measured.length && decade <= high; decade += 1) {
        const at = share(10 ** decade);
        rings.push({ milliseconds: 10 ** decade, rx: rx * at, ry: ry * at });
    }
    return { center, sites, rings };
}
