// Confirmation dialogs. Each change is described and confirmed once; the node then performs it and records who asked.

import { h } from "./dom.js";
import { call, onToken } from "./node.js";
import { reload } from "./router.js";
import { notifyWatchers } from "./watch.js";

// A dialog would hide the login form.
onToken(() => document.querySelector("dialog")?.close());

/**
 * @param action the button label, naming the action
 * @param text explains the effect of the action
 * @param fields inputs for the values that are not preset
 * @param perform receives the field values; its result, if any, is shown
 */
export function openDialog({ title, text, action, fields = [], perform }) {
    const problem = h("p", { role: "alert", class: "problem" });
    const button = h("button", { class: "strong" }, action);
    const cancel = h("button", { type: "button", onclick: () => dialog.close() }, "Cancel");
    const form = h("form", {
        onsubmit: async event => {
            event.preventDefault();
            button.disabled = true;
            problem.textContent = "";
            try {
                const result = await perform(Object.fromEntries(new FormData(form)));
                await reload();
                if (!result) return dialog.close();
                form.replaceChildren(h("h2", {}, title), result, h("p", { class: "buttons" }, cancel));
                cancel.textContent = "Close";
            } catch (error) {
                problem.textContent = error.message;
                button.disabled = false;
            }
        },
    }, h("h2", {}, title), h("p", {}, text), fields, problem, h("p", { class: "buttons" }, cancel, button));
    const dialog = h("dialog", { "aria-label": title }, form);
    dialog.addEventListener("close", () => {
        dialog.remove();
        notifyWatchers();
    });
    document.body.append(dialog);
    dialog.showModal();
}

/** A button that asks for confirmation. */
export const actionButton = (text, options) => h("button", { type: "button", class: "action", onclick: () => openDialog(options) }, text);

export const post = (path, body = {}) => call(path, { method: "POST", body });

/** A button that removes this node from routing, or restores it. */
export const drainButton = (name, isDraining) => isDraining
    ? actionButton("Undrain this node", {
        title: `Undrain ${name}?`, text: "The mesh sends requests here again.", action: "Undrain",
        perform: async () => void await post("/mesh/undrain"),
    })
    : actionButton("Drain this node", {
        title: `Drain ${name}?`, action: "Drain",
        text: "The mesh sends no new requests here; in-flight requests run to completion. The node stays drained until it is undrained.",
        perform: async () => void await post("/mesh/drain"),
    });
