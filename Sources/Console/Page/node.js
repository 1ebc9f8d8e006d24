// API client for the node that serves this page. The token is stored in this tab only.

const KEY = "token";
const listeners = new Set();

export const hasToken = () => sessionStorage.getItem(KEY) !== null;

export function setToken(token) {
    if (token) sessionStorage.setItem(KEY, token);
    else sessionStorage.removeItem(KEY);
    for (const listener of listeners) listener();
}

/** Calls `listener` when the token changes or is removed. */
export const onToken = listener => listeners.add(listener);

/** An error with a user-facing message. `status` is the HTTP status, or 0 if there was no response. */
export class ApiError extends Error {
    constructor(status, message) {
        super(message);
        this.status = status;
    }
}

async function errorFrom(response) {
    if (response.status === 401) return new ApiError(401, "This token is not known to this node, or has expired.");
    let message;
    try {
        message = (await response.json()).error.message;
    } catch {
        message = `The node returned HTTP ${response.status}.`;
    }
    return new ApiError(response.status, message);
}

/** Sends a request with the token. Throws unless the response is successful. A proxy may serve the node below a path prefix. */
export async function call(path, { method = "GET", body, headers, signal } = {}) {
    const fields = { Authorization: `Bearer ${sessionStorage.getItem(KEY)}`, ...headers };
    if (body !== undefined) fields["Content-Type"] = "application/json";
    let response;
    try {
        response = await fetch(new URL(`../..${path}`, import.meta.url), {
            method, headers: fields, body: body === undefined ? undefined : JSON.stringify(body), signal, cache: "no-store",
        });
    } catch (error) {
        if (error.name === "AbortError") throw error;
        throw new ApiError(0, "This node is not responding.");
    }
    if (response.ok) return response;
    const problem = await errorFrom(response);
    if (response.status === 401) setToken(null);
    throw problem;
}

export const read = async (path, options) => (await call(path, options)).json();

/** A path with a query, omitting empty values. */
export function withQuery(path, query) {
    const text = new URLSearchParams(Object.entries(query).filter(([, value]) => value)).toString();
    return text ? `${path}?${text}` : path;
}

let paths;
/** Whether this node has a route, as `/openapi.json` says. */
export async function hasRoute(path) {
    paths ??= read("/openapi.json").then(document => new Set(Object.keys(document.paths)));
    try {
        return (await paths).has(path);
    } catch (error) {
        paths = undefined;
        throw error;
    }
}
