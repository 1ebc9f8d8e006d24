// DOM helpers. String children always become text nodes, so data from a site cannot inject markup.

const SVG = "http://www.w3.org/2000/svg";

function fill(element, properties, children) {
    for (const [name, value] of Object.entries(properties ?? {})) {
        if (value === undefined || value === null || value === false) continue;
        if (name.startsWith("on")) element[name] = value;
        // The Content Security Policy forbids style attributes; single properties may be set.
        else if (name === "style") for (const [key, one] of Object.entries(value)) element.style.setProperty(key, one);
        else element.setAttribute(name, value === true ? "" : value);
    }
    element.append(...children.flat(Infinity).filter(child => child !== undefined && child !== null && child !== false));
    return element;
}

/** Creates an HTML element. Properties that begin with `on` are handlers. */
export const h = (name, properties, ...children) => fill(document.createElement(name), properties, children);

/** Creates an SVG element. */
export const s = (name, properties, ...children) => fill(document.createElementNS(SVG, name), properties, children);

/**
 * Updates `shown` to match `next`, changing only what differs, so focus, selection and input are preserved. Elements with
 * `data-key` are matched even if they moved; the content of elements with `data-own` is managed by their owner.
 */
export function morph(shown, next) {
    if (shown === next) return;
    if (shown.nodeName !== next.nodeName || shown.dataset?.key !== next.dataset?.key) return shown.replaceWith(next);
    if (shown.nodeType === Node.TEXT_NODE) {
        if (shown.data !== next.data) shown.data = next.data;
        return;
    }
    if (shown.dataset.own !== undefined) return;
    copyAttributes(shown, next);
    morphChildren(shown, next);
}

const owners = new Map();

/** Registers `update`, which is called after each render with the element whose `data-own` is `name`. */
export const owner = (name, update) => owners.set(name, update);

export function updateOwned(root) {
    for (const place of root.querySelectorAll("[data-own]")) owners.get(place.dataset.own)?.(place);
}

const HANDLERS = ["onclick", "onsubmit", "onchange", "oninput"];
// Preserve what the user has opened or typed.
const KEPT = new Set(["open", "style"]);

function copyAttributes(shown, next) {
    for (const { name } of [...shown.attributes]) {
        if (KEPT.has(name) || next.hasAttribute(name)) continue;
        shown.removeAttribute(name);
        if (name === "selected") shown.selected = false;
    }
    for (const { name, value } of next.attributes) {
        if (KEPT.has(name) || shown.getAttribute(name) === value) continue;
        shown.setAttribute(name, value);
        // After the user edits a field, its attribute no longer controls the displayed value.
        if (name === "selected") shown.selected = true;
        if (name === "value" && "value" in shown) shown.value = value;
    }
    if (shown.style.cssText !== next.style.cssText) shown.style.cssText = next.style.cssText;
    for (const name of HANDLERS) if (shown[name] !== next[name]) shown[name] = next[name];
}

function morphChildren(shown, next) {
    const keyed = new Map();
    for (const child of shown.children) if (child.dataset.key !== undefined) keyed.set(child.dataset.key, child);
    let place = shown.firstChild;
    for (const child of [...next.childNodes]) {
        const key = child.dataset?.key;
        const match = key === undefined ? (place?.dataset?.key === undefined ? place : null) : keyed.get(key);
        if (!match) {
            shown.insertBefore(child, place);
        } else {
            if (match === place) place = place.nextSibling;
            else shown.insertBefore(match, place);
            morph(match, child);
        }
    }
    while (place) {
        const rest = place.nextSibling;
        place.remove();
        place = rest;
    }
}
