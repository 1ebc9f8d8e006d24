// Problems and advice: the findings of `/mesh/health`, in the order returned.

import { h } from "./dom.js";
import { clock, plural } from "./format.js";
import { store } from "./known.js";
import { mark } from "./marks.js";
import { link } from "./parts.js";

export const siteLink = site => `#/site/${encodeURIComponent(site)}`;
export const modelLink = model => `#/model/${encodeURIComponent(model)}`;

const styleOf = finding => finding.level === "fail" ? "bad" : "doubt";

/** The findings about one `site` or `model`. */
export const findingsAbout = (kind, name) => (store.findings ?? []).filter(finding => finding[kind] === name);

/** The style of the worst finding about one `site` or `model`; undefined if there is none. */
export const worstStyle = (kind, name) => findingsAbout(kind, name).map(styleOf)[0];

const subject = ({ site, model }) => model ? modelLink(model) : site ? siteLink(site) : "#/sites";

export const findingList = findings => h("ul", { class: "troubles", "aria-live": "polite" }, findings.map(finding =>
    h("li", { class: styleOf(finding), "data-key": finding.what }, mark(styleOf(finding)), h("div", {},
        link(subject(finding), finding.what),
        h("p", {},
            finding.since && [link(`#/events?history&at=${encodeURIComponent(finding.since)}`, ["since ", clock(finding.since)]), " · "],
            finding.requests > 0 && `affected ${plural(finding.requests, "request")} of ${plural(finding.users, "user")} · `,
            finding.advice)))));
