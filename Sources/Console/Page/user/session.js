// Logging in and out. The browser holds only the page's own token, whatever the user logged in with.

import { setClock } from "../format.js";
import { call, hasToken, onToken, read, setToken } from "../node.js";
import { notifyWatchers } from "../watch.js";

const SITE_SECONDS = 30;
/** Where the page was when it left for the identity provider. */
const RETURN_KEY = "return";
/** The lasting login that a link gives. Nodes below different prefixes of one host have different ones. */
const LOGIN_KEY = `login ${new URL(".", import.meta.url).pathname}`;

export const session = {
    /** The latest `/page/site` response, and why there is no newer one. */
    site: null,
    siteProblem: null,
    /** The `/v1/whoami` response. */
    user: null,
    /** Why the user is not logged in. */
    problem: null,
    isLoggingIn: false,
    /** The secret of a link that waits for its user's click. A program that previews the link runs the page too, but does not click. */
    link: null,
};

async function readSite() {
    try {
        session.site = await read("/page/site", { token: null });
        session.siteProblem = null;
        setClock(session.site.at);
    } catch (problem) {
        session.siteProblem = problem;
    }
    notifyWatchers();
    if (hasToken() && !session.user) readUser();
    setTimeout(readSite, SITE_SECONDS * 1000);
}

async function readUser() {
    // The current page reports the same error.
    session.user = await read("/v1/whoami").catch(() => null);
    notifyWatchers();
}

/** @param isLasting whether the token is for all tabs of this browser, and for later days */
async function logIn(path, options, isLasting = false) {
    Object.assign(session, { problem: null, isLoggingIn: true });
    try {
        const { token } = await read(path, { method: "POST", ...options });
        if (isLasting) localStorage.setItem(LOGIN_KEY, token);
        setToken(token);
    } catch (problem) {
        session.problem = problem;
    }
    session.isLoggingIn = false;
    notifyWatchers();
}

export function logInWithToken(token) {
    if (/^[\x21-\x7e]+$/.test(token)) return logIn("/page/session", { token });
    session.problem = new Error("This is not a token: it has spaces or unusual characters. Copy it again.");
    notifyWatchers();
}

export async function logInWithLink() {
    await logIn("/page/link", { token: null, body: { secret: session.link } }, true);
    // Without a response, the link may still be good.
    if (session.problem?.status === 0) return;
    session.link = null;
    history.replaceState(null, "", "#/");
    notifyWatchers();
}

function readLink() {
    session.link = location.hash.match(/^#link=([\w-]*)/)?.[1] ?? null;
    notifyWatchers();
}

function resumeLogin() {
    const token = localStorage.getItem(LOGIN_KEY);
    if (token && !hasToken()) setToken(token);
}

export const rememberPlace = () => sessionStorage.setItem(RETURN_KEY, location.hash);

/** The ticket with which the browser returns from a login, if any. Removes it from the address and the history. */
export function takeTicket() {
    const ticket = location.hash.match(/^#ticket=(.+)/)?.[1];
    if (!ticket) return null;
    history.replaceState(null, "", sessionStorage.getItem(RETURN_KEY) || "#/");
    sessionStorage.removeItem(RETURN_KEY);
    return ticket;
}

export async function logOut() {
    // If the node cannot be reached, this browser still forgets the token.
    await call("/page/session", { method: "DELETE" }).catch(() => {});
    setToken(null);
}

export function startSession(ticket) {
    onToken((refusal, previous) => {
        if (!hasToken() && previous === localStorage.getItem(LOGIN_KEY)) localStorage.removeItem(LOGIN_KEY);
        session.user = null;
        session.problem = refusal && new Error("Your login has ended. Log in again to continue. Your keys and batches are not affected.");
        if (hasToken()) readUser();
        notifyWatchers();
    });
    addEventListener("hashchange", readLink);
    readLink();
    if (ticket) logIn("/login/token", { token: null, body: { ticket } });
    else resumeLogin();
    readSite();
}
