// Charts. Their numbers are also shown as text.

import { h, s } from "./dom.js";
import { compact, count, plural } from "./format.js";

/** Line chart of running requests over time, against the available slots: `{ at, running, slots }` each. */
export function lineChart(samples) {
    const [width, height] = [600, 80];
    const latest = samples.at(-1);
    if (samples.length < 2) return h("p", { class: "none" }, "The chart appears in a few seconds.");
    const max = Math.max(...samples.map(sample => Math.max(sample.running, 1)));
    const from = samples[0].at;
    const x = at => width * (at - from) / Math.max(latest.at - from, 1);
    const y = running => height - 2 - (height - 6) * running / max;
    const points = samples.map(sample => `${x(sample.at).toFixed(1)} ${y(sample.running).toFixed(1)}`);
    return h("figure", {},
        s("svg", { class: "lines", viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: "none", "aria-hidden": "true" },
            s("path", { class: "area", d: `M0 ${height}L${points.join("L")}L${width} ${height}z` }),
            s("path", { d: `M${points.join("L")}` })),
        h("figcaption", {}, `${plural(latest.running, "request")} now, ${count(max)} at peak, of ${plural(latest.slots, "slot")}; `
            + `${Math.max(1, Math.round((latest.at - from) / 60_000))} min`));
}

/** Two lines on one scale, the second dashed: `{ name, values }` each, with a value for each label. */
export function curves(labels, series, unit) {
    if (labels.length < 2) return null;
    const width = 600;
    const height = 80;
    const max = Math.max(...series.flatMap(line => line.values));
    const x = index => width * index / (labels.length - 1);
    const y = value => height - 2 - (height - 6) * value / Math.max(max, 1);
    const path = values => `M${values.map((value, index) => `${x(index).toFixed(1)} ${y(value).toFixed(1)}`).join("L")}`;
    return h("figure", { class: "curves" },
        s("svg", { class: "lines", viewBox: `0 0 ${width} ${height}`, preserveAspectRatio: "none", "aria-hidden": "true" },
            series.map((line, index) => s("path", { class: index > 0 && "second", d: path(line.values) }))),
        h("figcaption", {},
            h("span", {}, labels[0]),
            h("span", { class: "keys" }, series.map((line, index) => h("span", { class: index > 0 && "second" }, line.name)),
                `up to ${compact(max)} ${unit}`),
            h("span", {}, labels.at(-1))));
}

/** Columns in order: `{ name, value }` each. */
export function columnChart(entries, unit) {
    const max = Math.max(...entries.map(entry => entry.value), 1);
    return h("ol", { class: "columns", "aria-label": unit }, entries.map(({ name, value }) =>
        h("li", { "data-key": name, title: `${name}: ${count(value)} ${unit}` },
            h("span", { class: "value" }, compact(value)),
            h("span", { class: "column", "aria-hidden": "true", style: { "--share": value / max } }),
            h("span", { class: "name" }, name))));
}
