// The user's API keys.

import { actionButton } from "../dialog.js";
import { h } from "../dom.js";
import { now, relativeTime } from "../format.js";
import { call, read } from "../node.js";
import { errorMessage, field, link, section, table } from "../parts.js";
import { reload } from "../router.js";
import { snippet } from "../snippet.js";
import { notifyWatchers } from "../watch.js";
import { session } from "./session.js";
import { onOtherUser } from "./work.js";

/** The key that was created last. The node shows it once, and only this variable has it. */
export let newKey = null;
let creation = {};

onOtherUser(() => {
    newKey = null;
    creation = {};
});

async function create(event) {
    event.preventDefault();
    if (creation.isPending) return;
    const { name, days } = Object.fromEntries(new FormData(event.currentTarget));
    creation = { isPending: true };
    try {
        newKey = await read("/v1/keys", { method: "POST", body: { name, expiresInSeconds: days * 86_400 } });
        creation = {};
    } catch (problem) {
        creation = problem.status === 401 ? {} : { problem };
    }
    notifyWatchers();
    // After the page is drawn: the button that had the focus may be gone.
    if (!creation.problem) requestAnimationFrame(() => document.querySelector(".new-key")?.focus());
    reload();
}

/** A login by a key can neither create nor list keys. */
export const canCreateKeys = () => !session.user?.key;

/** The node may have given the key less time than was asked for. */
export const newKeyNotice = (...content) => h("p", { class: "new-key", tabindex: -1 }, content,
    " It expires ", relativeTime(newKey.expiresAt), ". Keep it: it is not shown again once you close or reload this page.",
    newKey.warnings.map(warning => ` Note: ${warning}.`));

function expiryAdvice(key) {
    if (!key.extendable) return [link("#/keys", "Create a new one"), ", and revoke this one."];
    return ["To keep it, ask this site's operator to run ", h("code", {}, `meshnode keys extend ${key.id}`), "."];
}

export const expiryWarnings = () => (session.user?.expiringKeys ?? []).map(key => h("p", { class: "notice" },
    `Your key “${key.name}” ${Date.parse(key.expiresAt) > now() ? "expires" : "expired"} `, relativeTime(key.expiresAt), ". ",
    expiryAdvice(key)));

async function load() {
    const user = await read("/v1/whoami");
    if (session.user?.subject === user.subject) session.user = user;
    return user.key ? null : (await read("/v1/keys")).data;
}

export const keyForm = () => h("div", {}, h("form", { class: "filter", onsubmit: create },
    field("What the key is for", "name", { required: true, maxlength: 64, value: "my computer" }),
    field("Days, at most", "days", { type: "number", min: 1, max: 365, required: true, value: 30 }),
    h("button", { class: "strong" }, "Create a key")), creation.problem && errorMessage(creation.problem));

const revokeButton = key => actionButton("Revoke", {
    title: `Revoke “${key.name}”?`, action: "Revoke the key",
    text: "Programs that use it stop working at once, and so do batches that were created with it.",
    async perform() {
        await call(`/v1/keys/${key.id}`, { method: "DELETE" });
        if (newKey?.id === key.id) newKey = null;
    },
});

export const keys = {
    title: "Keys",
    every: 15,
    load,
    view: data => [
        h("h1", { tabindex: -1 }, "API keys"),
        !canCreateKeys() && h("p", { class: "lead" }, "You have logged in with a key. To manage keys, log in another way."),
        data && [
            h("p", { class: "lead" }, "A key lets a program use models in your name, at this address only. Create one for each program."),
            keyForm(),
            h("div", { role: "status" }, newKey && [
                newKeyNotice(`Copy “${newKey.name}” now. The lines on each `, link("#/", "model's page"), " contain it too."),
                snippet(newKey.key, "The new key"),
            ]),
            section("Your keys", table("Your keys, the newest first", [
                { title: "Name", cell: key => [key.name, key.models && h("span", { class: "detail" }, `Only ${key.models.join(", ")}`)] },
                { title: "ID", cell: key => h("code", {}, key.id) },
                { title: "Created", cell: key => relativeTime(key.createdAt) },
                { title: "Last used", cell: key => key.lastUsedAt ? relativeTime(key.lastUsedAt) : "never" },
                { title: "Expires", cell: key => Date.parse(key.expiresAt) > now() ? relativeTime(key.expiresAt) : "expired" },
                { title: "", cell: revokeButton },
            ], data, { key: key => key.id, isStacked: true, empty: "You have no keys." })),
        ],
    ],
};
