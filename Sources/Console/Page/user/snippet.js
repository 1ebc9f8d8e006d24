// Text that the user takes away: by the clipboard, or as a file.

import { h } from "../dom.js";
import { notifyWatchers } from "../watch.js";

/** The text that was copied last, for two seconds, and what its button says. */
let copied;

async function copy(button, text) {
    let label = "Copied";
    try {
        await navigator.clipboard.writeText(text);
    } catch {
        // A page without HTTPS has no such API.
        getSelection().selectAllChildren(button.previousSibling);
        if (!document.execCommand("copy")) label = "Selected";
    }
    const current = copied = { text, label };
    notifyWatchers();
    setTimeout(() => {
        if (copied === current) copied = undefined;
        notifyWatchers();
    }, 2000);
}

/** Code with a button that copies it. */
export const snippet = (text, description) => h("div", { class: "snippet" }, h("pre", {}, h("code", {}, text.trimEnd())),
    h("button", { type: "button", title: description, "aria-live": "polite", onclick: event => copy(event.currentTarget, text) },
        copied?.text === text ? copied.label : "Copy"));

export function download(name, blob) {
    const url = URL.createObjectURL(blob);
    h("a", { href: url, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(url), 60_000);
}
