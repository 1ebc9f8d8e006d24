// Federation page: members, who admitted them, and expiry dates.

import { h } from "./dom.js";
import { actionButton, post } from "./dialog.js";
import { DASH, count, plural, relativeTime } from "./format.js";
import { state } from "./marks.js";
import { call, read } from "./node.js";
import { definitionList, field, link, section, table } from "./parts.js";
import { siteLink } from "./troubles.js";

const invite = {
    title: "Invite a site", action: "Invite",
    text: "Creates an invitation that is shown only once. The site's nodes use it with meshnode federation join.",
    fields: [
        field("Name of the site", "site", { required: true, pattern: "[a-z0-9]([a-z0-9\\-]{0,61}[a-z0-9])?" }),
        field("Nodes that may join", "nodes", { type: "number", value: 1, min: 1, max: 1000 }),
        field("Domains of its users, separated by spaces", "domains", { placeholder: "example.org" }),
    ],
    async perform({ site, nodes, domains }) {
        const response = await post("/mesh/federation/invites", {
            site, nodes: Number(nodes), domains: domains.trim() ? domains.trim().split(/[\s,]+/) : null,
        });
        const created = await response.json();
        return h("div", {},
            h("p", {}, `For ${created.site}. It expires `, relativeTime(created.expiresAt), ". Copy it now:"),
            h("code", { class: "token" }, created.token));
    },
};

const revoke = member => ({
    title: `Revoke ${member.site}/${member.node}?`, action: "Revoke",
    text: "Every node of the federation will reject it. It can rejoin only with a new invitation.",
    fields: [field("Reason", "reason", { required: true })],
    perform: async ({ reason }) => void await post("/mesh/federation/revoke", { site: member.site, node: member.node, reason }),
});

const withdraw = invite => ({
    title: `Withdraw the invitation of ${invite.site}?`,
    text: "The invitation can no longer be used. Nodes that have joined remain members.", action: "Withdraw",
    perform: async () => void await call(`/mesh/federation/invites/${encodeURIComponent(invite.id)}`, { method: "DELETE" }),
});

const renew = {
    title: "Renew this node's certificate?", text: "It renews automatically at half its lifetime. No connections are closed.",
    action: "Renew",
    perform: async () => void await post("/mesh/federation/renew"),
};

function rollover({ bundle, members }) {
    const alive = members.filter(member => member.state === "alive");
    const ready = alive.filter(member => member.bundle >= bundle.serial).length;
    return ready === alive.length
        ? `all ${plural(alive.length, "node")} trust the same roots` : `${ready} of ${plural(alive.length, "node")} have the new roots`;
}

const renewals = ({ renewals, failedRenewals }) =>
    (renewals ? `renewed ${plural(renewals, "time")} since startup` : "not renewed since startup")
    + (failedRenewals ? `, ${plural(failedRenewals, "attempt", "attempts")} failed since` : "");

const domainList = domains => domains.includes("*") ? "any domain" : domains.join(", ") || "none";

export const federation = {
    title: "Federation",
    every: 10,
    async load() {
        const federation = await read("/mesh/federation");
        // Only operators can list invitations, and only at a registration authority.
        const open = federation.self.issuer ? await read("/mesh/federation/invites").then(response => response.invites, () => null) : null;
        return { ...federation, open };
    },
    view: data => data ? [
        h("h1", { tabindex: -1 }, `Federation ${data.federation}`),
        definitionList([
            ["Roots", rollover(data)], ["This node's certificate", renewals(data.self)],
            ["Revoked", data.self.revoked && "this node was revoked"],
        ]),
        h("p", { class: "buttons" }, data.self.issuer && actionButton("Invite a site", invite),
            actionButton("Renew this node's certificate", renew)),
        section("Members", table("Members", [
            { title: "Node", cell: member => link(siteLink(member.site), `${member.site}/${member.node}`) },
            { title: "State", cell: member => state(member.state) },
            { title: "Certificate expires", cell: member => relativeTime(member.certificateExpires) },
            { title: "Accepts joins and renewals", cell: member => member.issues ? "yes" : "no" },
            { title: "Trust bundle serial", isNumber: true, cell: member => count(member.bundle) },
            { title: "", cell: member => data.self.issuer && member.site !== data.self.site && actionButton("Revoke", revoke(member)) },
        ], data.members, { key: member => `${member.site}/${member.node}`, isStacked: true })),
        data.open && section("Open invitations", table("Open invitations", [
            { title: "Site", cell: row => row.site },
            { title: "Nodes that may still join", isNumber: true, cell: row => count(row.nodes - row.used) },
            { title: "Invited by", cell: row => row.createdBy },
            { title: "Valid until", cell: row => relativeTime(row.expiresAt) },
            { title: "", cell: row => actionButton("Withdraw", withdraw(row)) },
        ], data.open, { key: row => row.id, isStacked: true, empty: "None." })),
        section("Admitted sites", table("Admitted sites", [
            { title: "Site", cell: row => row.site },
            { title: "May vouch for users of", isWide: true, cell: row => domainList(row.domains) },
            { title: "Nodes", isNumber: true, cell: row => count(row.nodes) },
        ], data.admissions, { key: row => row.site })),
        section("Roots of trust", table("Roots of trust", [
            { title: "Root", cell: root => root.subject }, { title: "Expires", cell: root => relativeTime(root.expires) },
            { title: "SHA-256", cell: root => h("code", {}, root.sha256.slice(0, 16)) },
        ], data.bundle.roots, { key: root => root.sha256 })),
        section("Revoked", table("Revocations", [
            { title: "Site or node", cell: row => row.node ? `${row.site}/${row.node}` : row.site },
            { title: "When", cell: row => relativeTime(row.revokedAt) },
            { title: "Reason", isWide: true, cell: row => row.reason || DASH },
        ], data.revocations, { key: row => String(row.serial), empty: "None." })),
    ] : h("h1", { tabindex: -1 }, "Federation"),
};
