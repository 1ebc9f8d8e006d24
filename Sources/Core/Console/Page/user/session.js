// Logging in and out. The browser holds only the page's own token, whatever the user logged in with.

import { now, setClock } from "../format.js";
import { call, currentToken, hasToken, onToken, read, setToken } from "../node.js";
import { notifyWatchers } from "../watch.js";
import { setOwner } from "./work.js";

const SITE_SECONDS = 30;
/** Where the page was when it left for the identity provider. */
const RETURN_KEY = "return";
/** The lasting login that a link gives. Nodes below different prefixes of one host have different ones. */
const LOGIN_KEY = `login ${new URL(".", import.meta.url).pathname}`;

const EXPIRY_KEY = `expiry ${new URL(".", import.meta.url).pathname}`;
const WARNING_SECONDS = 600;
/** The tabs of a browser share a login without storing it: `{ token, expiresAt }`, `{ wantsLogin }` or `{ isLoggedOut }`. */
const tabs = new BroadcastChannel(LOGIN_KEY);

export const session = {
    /**
     * The latest `/page/site` response, and why there is no newer one.
     * @type {Record<string, any> | null}
     */
    site: null,
    siteProblem: null,
    /** The `/v1/whoami` response. */
    user: null,
    /** Whether the node has answered who the user is. Until then, the page may hold another user's work. */
    isUserChecked: false,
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
    const token = currentToken();
    // The current page reports the same error.
    const user = await read("/v1/whoami").catch(() => null);
    if (token !== currentToken()) return;
    session.user = user;
    session.isUserChecked = true;
    setOwner(user?.subject ?? null);
    notifyWatchers();
}

function useLogin({ token, expiresAt }) {
    if (expiresAt) sessionStorage.setItem(EXPIRY_KEY, expiresAt);
    if (token !== currentToken()) setToken(token);
}

/** The seconds that the login has left, if it ends soon. */
export function secondsToLoginEnd() {
    const seconds = (Date.parse(sessionStorage.getItem(EXPIRY_KEY)) - now()) / 1000;
    return seconds < WARNING_SECONDS ? Math.max(seconds, 1) : null;
}

/** Shows the ways to log in, and keeps the user's work. */
export const logInAgain = () => setToken(null);

function onTabMessage({ data }) {
    if (data.token) useLogin(data);
    if (data.isLoggedOut) forgetUser();
    if (data.wantsLogin && hasToken()) tabs.postMessage({ token: currentToken(), expiresAt: sessionStorage.getItem(EXPIRY_KEY) });
}

function forgetUser() {
    setToken(null);
    setOwner(null);
}

/** @param isLasting whether the token is for all tabs of this browser, and for later days */
async function logIn(path, options, isLasting = false) {
    Object.assign(session, { problem: null, isLoggingIn: true });
    try {
        const login = await read(path, { method: "POST", ...options });
        if (isLasting) localStorage.setItem(LOGIN_KEY, login.token);
        useLogin(login);
        tabs.postMessage(login);
    } catch (problem) {
        session.problem = problem;
    }
    session.isLoggingIn = false;
    notifyWatchers();
}

export function logInWithToken(token) {
    if (/^[\x21-\x7e]+$/.test(token)) return logIn("/page/session", { token });
    session.problem = new Error("This is not an access token or API key: it has spaces or unusual characters. Copy it again.");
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
    if (hasToken()) return;
    if (token) setToken(token);
    else tabs.postMessage({ wantsLogin: true });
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
    forgetUser();
    tabs.postMessage({ isLoggedOut: true });
}

export function startSession(ticket) {
    onToken((refusal, previous) => {
        if (!hasToken() && previous === localStorage.getItem(LOGIN_KEY)) localStorage.removeItem(LOGIN_KEY);
        if (!hasToken()) sessionStorage.removeItem(EXPIRY_KEY);
        session.user = null;
        session.isUserChecked = false;
        session.problem = refusal && new Error("Your login has ended. Log in again to continue. Your drafts, keys and batches are kept.");
        if (hasToken()) readUser();
        notifyWatchers();
    });
    tabs.onmessage = onTabMessage;
    if (hasToken()) readUser();
    addEventListener("hashchange", readLink);
    readLink();
    if (ticket) logIn("/login/token", { token: null, body: { ticket } });
    else resumeLogin();
    readSite();
}
