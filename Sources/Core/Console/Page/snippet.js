// Text that the user takes away: by the clipboard, or as a file.

import { h } from "./dom.js";
import { notifyWatchers } from "./watch.js";

/**
 * The text that was copied last, for two seconds, and what its button says.
 * @type {{ text: string, label: string } | undefined}
 */
let copied;

/**
 * @param {Node} source
 * @param {string} text
 */
async function copy(source, text) {
    let label = "Copied";
    try {
        await navigator.clipboard.writeText(text);
    } catch {
        // A page without HTTPS has no such API.
        getSelection()?.selectAllChildren(source);
        if (!document.execCommand("copy")) label = "Selected";
    }
    const current = { text, label };
    copied = current;
    notifyWatchers();
    setTimeout(() => {
        if (copied === current) copied = undefined;
        notifyWatchers();
    }, 2000);
}

/**
 * @param {string} text
 * @param {string} description
 * @param {(button: Element) => Node | null} findSource returns the element that shows the text, given the button
 */
export function copyButton(text, description, findSource) {
    /** @param {{ currentTarget: Element }} event */
    const onclick = event => copy(findSource(event.currentTarget) ?? event.currentTarget, text);
    const label = copied?.text === text ? copied.label : "Copy";
    return h("button", { type: "button", title: description, "aria-live": "polite", onclick }, label);
}

/**
 * Code with a button that copies it.
 * @param {string} text
 * @param {string} description
 */
export const snippet = (text, description) => h("div", { class: "snippet" }, h("pre", {}, h("code", {}, text.trimEnd())),
    copyButton(text, description, button => button.previousSibling));

/**
 * @param {string} name
 * @param {Blob} blob
 */
export function download(name, blob) {
    const url = URL.createObjectURL(blob);
    h("a", { href: url, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(url), 60_000);
}
