// Problems and advice: the findings of `/mesh/health`, in the order returned.

import { h } from "./dom.js";
import { clock, many } from "./format.js";
import { known } from "./known.js";
import { mark } from "./marks.js";
import { link } from "./parts.js";

export const siteLink = site => `#/site/${encodeURIComponent(site)}`;
export const modelLink = model => `#/model/${encodeURIComponent(model)}`;

const lookOf = finding => finding.level === "fail" ? "bad" : "doubt";

/** The findings about one `site` or `model`. */
export const findingsAbout = (kind, name) => (known.findings ?? []).filter(finding => finding[kind] === name);

/** The style of the worst finding about one `site` or `model`; undefined if there is none. */
export const worstLook = (kind, name) => findingsAbout(kind, name).map(lookOf)[0];

const subject = ({ site, model }) => model ? modelLink(model) : site ? siteLink(site) : "#/sites";

export const troubles = findings => h("ul", { class: "troubles", "aria-live": "polite" }, findings.map(finding =>
    h("li", { class: lookOf(finding), "data-key": finding.what }, mark(lookOf(finding)), h("div", {},
        link(subject(finding), finding.what),
        h("p", {},
            finding.since && [link(`#/events?history&at=${encodeURIComponent(finding.since)}`, ["since ", clock(finding.since)]), " · "],
            finding.requests > 0 && `affected ${many(finding.requests, "request")} of ${many(finding.users, "user")} · `,
            finding.advice)))));
