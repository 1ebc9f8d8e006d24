// The root of a node that certifies itself, and how to install it.

import { h } from "../dom.js";
import { nodeURL } from "../node.js";
import { link } from "../parts.js";
import { session } from "./session.js";

export function certificate() {
    const root = session.site?.certificate;
    return root && h("details", { "data-key": "certificate" }, h("summary", {}, "Does your browser warn about this address?"),
        h("p", {}, link(nodeURL("/page/certificate"), "Download this node's certificate"),
            ", and import it as an authority in your browser's settings, or in Keychain Access on a Mac. ",
            `It can vouch for ${root.names.join(", ")}, and for no other site. The lines on each model's page already contain it.`),
        h("p", {}, "Its SHA-256 fingerprint, as your browser shows it, should be the one that came with your login link: ",
            h("code", {}, root.sha256)));
}
