// States, by shape and word as well as colour.

import { h, s } from "./dom.js";
import { STATE_STYLES } from "./words.js";

const SHAPES = {
    good: () => s("circle", { cx: 6, cy: 6, r: 4.5 }),
    begins: () => [s("circle", { cx: 6, cy: 6, r: 4, class: "open" }), s("path", { d: "M6 2a4 4 0 0 1 0 8z" })],
    idle: () => s("circle", { cx: 6, cy: 6, r: 4, class: "open" }),
    doubt: () => s("path", { d: "M6 1 11.5 11H.5z" }),
    bad: () => s("path", { d: "M1.5 1.5h9v9h-9z" }),
};

/** The shape alone, for use next to a text label. */
export const mark = style => s("svg", { class: `mark ${style}`, viewBox: "0 0 12 12", "aria-hidden": "true" }, SHAPES[style]());

/** A state with its shape. */
export function state(name, text = name) {
    return h("span", { class: "state" }, mark(STATE_STYLES[name] ?? "idle"), text);
}
