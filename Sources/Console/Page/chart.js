// Two charts. Their numbers are also shown as text.

import { h, s } from "./dom.js";
import { count, many, short } from "./format.js";

/** Line chart of running requests over time, against the available slots: `{ at, running, slots }` each. */
export function lines(samples) {
    const [width, height] = [600, 80];
    const latest = samples.at(-1);
    if (samples.length < 2) return h("p", { class: "none" }, "The chart appears in a few seconds.");
    const most = Math.max(...samples.map(sample => Math.max(sample.running, 1)));
    const from = samples[0].at;
    const x = at => width * (at - from) / Math.max(latest.at - from, 1);
    const y = running => height - 2 - (height - 6) * running / most;
    const points = samples.map(sample => `${x(sample.at).toFixed(1)} ${y(sample.running).toFixed(1)}`);
    return h("figure", {},
        s("svg", { class: "lines", viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: "none", "aria-hidden": "true" },
            s("path", { class: "area", d: `M0 ${height}L${points.join("L")}L${width} ${height}z` }),
            s("path", { d: `M${points.join("L")}` })),
        h("figcaption", {}, `${many(latest.running, "request")} now, ${count(most)} at peak, of ${many(latest.slots, "slot")}; `
            + `${Math.max(1, Math.round((latest.at - from) / 60_000))} min`));
}

/** Columns in order: `{ name, value }` each. */
export function columns(entries, unit) {
    const most = Math.max(...entries.map(entry => entry.value), 1);
    return h("ol", { class: "columns", "aria-label": unit }, entries.map(({ name, value }) =>
        h("li", { "data-key": name, title: `${name}: ${count(value)} ${unit}` },
            h("span", { class: "value" }, short(value)),
            h("span", { class: "column", "aria-hidden": "true", style: { "--share": value / most } }),
            h("span", { class: "name" }, name))));
}
