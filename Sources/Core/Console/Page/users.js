// Users page: the people whom an operator has added to this node.

import { h } from "./dom.js";
import { actionButton, post } from "./dialog.js";
import { count, relativeTime } from "./format.js";
import { call, read } from "./node.js";
import { field, selectField, table } from "./parts.js";

/**
 * @typedef {{ name: string, createdAt: string, logins: number, keys: number, keyLastUsedAt?: string, linkExpiresAt?: string }} User
 * @typedef {{ title: string, action: string, text: string, fields?: Node[], perform: (values: Record<string, string>) => unknown }} Dialog
 */

const WAYS_IN = [["link", "a login link for their browser"], ["key", "an API key"]];
const wayIn = () => selectField("They get", "way", WAYS_IN, "link");
/** @param {User} user */
const pathOf = user => `/mesh/users/${encodeURIComponent(user.name)}`;

/**
 * Asks for a link or a key, and shows it.
 * @param {string} path
 * @param {object} body
 */
async function letIn(path, body) {
    const made = await (await post(path, body)).json();
    /** @type {string[]} */
    const warnings = made.warnings;
    return h("div", {},
        warnings.map(warning => h("p", { class: "notice" }, `Note: ${warning}.`)),
        h("p", {}, made.link ? `Send ${made.name} this login link. It works once, and expires ` : `Give ${made.name} this key. It expires `,
            relativeTime(made.expiresAt), ". Copy it now:"),
        h("code", { class: "token" }, made.link ?? made.key),
        made.certificate && h("p", {}, `They must trust the certificate at ${made.api}/page/certificate. Its SHA-256 fingerprint is `,
            h("code", {}, made.certificate.sha256), "."));
}

/** @returns {Dialog} */
const add = () => ({
    title: "Add a person", action: "Add", text: "Each person has their own keys, files, usage and quotas at this node.",
    fields: [field("Name", "name", { required: true, maxlength: 64, placeholder: "jose.garcia" }), wayIn()],
    perform: ({ name, way }) => letIn("/mesh/users", { name: name.trim(), key: way === "key" }),
});

/**
 * @param {User} user
 * @returns {Dialog}
 */
const link = user => ({
    title: `Let ${user.name} in again`, action: "Create", text: "A new login link replaces an unused one.", fields: [wayIn()],
    perform: ({ way }) => letIn(`${pathOf(user)}/link`, { key: way === "key" }),
});

/**
 * @param {User} user
 * @returns {Dialog}
 */
const remove = user => ({
    title: `Remove ${user.name}?`, action: "Remove",
    text: "Their keys, logins, requests and batches end at once. Their files and usage records stay until they are purged.",
    perform: async () => void await call(pathOf(user), { method: "DELETE" }),
});

/** @type {{ title: string, isNumber?: boolean, cell: (user: User) => unknown }[]} */
const COLUMNS = [
    { title: "Name", cell: user => user.name },
    { title: "Added", cell: user => relativeTime(user.createdAt) },
    { title: "Browsers", isNumber: true, cell: user => count(user.logins) },
    { title: "Keys", isNumber: true, cell: user => count(user.keys) },
    { title: "Key last used", cell: user => user.keyLastUsedAt ? relativeTime(user.keyLastUsedAt) : "never" },
    { title: "Login link expires", cell: user => user.linkExpiresAt ? relativeTime(user.linkExpiresAt) : "–" },
    { title: "", cell: user => [actionButton("New login link", link(user)), " ", actionButton("Remove", remove(user))] },
];

export const users = {
    title: "Users",
    every: 15,
    load: async () => (await read("/mesh/users")).users,
    /** @param {User[] | undefined} data */
    view: data => [
        h("h1", { tabindex: -1 }, "Users"),
        h("p", { class: "lead" }, "People who get into this node without an identity provider."),
        data && h("p", { class: "buttons" }, actionButton("Add a person", add())),
        data && table("The people who were added", COLUMNS, data, { key: pathOf, isStacked: true, empty: "Nobody was added." }),
    ],
};
