// DOM helpers. String children always become text nodes, so data from a site cannot inject markup.

const SVG = "http://www.w3.org/2000/svg";

function fill(element, properties, children) {
    for (const [name, value] of Object.entries(properties ?? {})) {
        if (value === undefined || value === null || value === false) continue;
        if (name.startsWith("on")) element[name] = value;
        // The Content Security Policy forbids style attributes; single properties may be set.
        else if (name === "style") for (const [key, styleValue] of Object.entries(value)) element.style.setProperty(key, styleValue);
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
 * Updates `current` to match `next`, changing only what differs, so focus, selection and input are preserved. Elements with
 * `data-key` are matched even if they moved; the content of elements with `data-own` is managed by their owner.
 */
export function morph(current, next) {
    if (current === next) return;
    if (current.nodeName !== next.nodeName || current.dataset?.key !== next.dataset?.key) return current.replaceWith(next);
    if (current.nodeType === Node.TEXT_NODE) {
        if (current.data !== next.data) current.data = next.data;
        return;
    }
    if (current.dataset.own !== undefined) return;
    copyAttributes(current, next);
    morphChildren(current, next);
}

const owners = new Map();

/** Registers `update`, which is called after each render with the element whose `data-own` is `name`. */
export const registerOwner = (name, update) => owners.set(name, update);

export function updateOwned(root) {
    for (const element of root.querySelectorAll("[data-own]")) owners.get(element.dataset.own)?.(element);
}

const HANDLERS = ["onclick", "onsubmit", "onchange", "oninput"];
// Preserve what the user has opened or typed.
const PRESERVED_ATTRIBUTES = new Set(["open", "style"]);

function copyAttributes(current, next) {
    for (const { name } of [...current.attributes]) {
        if (PRESERVED_ATTRIBUTES.has(name) || next.hasAttribute(name)) continue;
        current.removeAttribute(name);
        if (name === "selected") current.selected = false;
    }
    for (const { name, value } of next.attributes) {
        if (PRESERVED_ATTRIBUTES.has(name) || current.getAttribute(name) === value) continue;
        current.setAttribute(name, value);
        // After the user edits a field, its attribute no longer controls the displayed value.
        if (name === "selected") current.selected = true;
        if (name === "value" && "value" in current) current.value = value;
    }
    if (current.style.cssText !== next.style.cssText) current.style.cssText = next.style.cssText;
    for (const name of HANDLERS) if (current[name] !== next[name]) current[name] = next[name];
}

function morphChildren(current, next) {
    const keyed = new Map();
    for (const child of current.children) if (child.dataset.key !== undefined) keyed.set(child.dataset.key, child);
    let cursor = current.firstChild;
    for (const child of [...next.childNodes]) {
        const key = child.dataset?.key;
        const match = key === undefined ? (cursor?.dataset?.key === undefined ? cursor : null) : keyed.get(key);
        if (!match) {
            current.insertBefore(child, cursor);
        } else {
            if (match === cursor) cursor = cursor.nextSibling;
            else current.insertBefore(match, cursor);
            morph(match, child);
        }
    }
    while (cursor) {
        const following = cursor.nextSibling;
        cursor.remove();
        cursor = following;
    }
}
