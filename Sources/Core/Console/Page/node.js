// API client for the node that serves this page. The token is stored in this tab only.

/**
 * @typedef {{ method?: string, body?: unknown, headers?: object, signal?: AbortSignal, token?: string | null }} CallOptions
 * @typedef {Error & { status?: number, code?: string, details?: { mistakes?: string[], question?: any } }} Problem
 */

/** The console and the users' page have different tokens, and so have nodes below different prefixes of one host. */
const KEY = `token ${new URL(".", import.meta.url).pathname}`;
const listeners = new Set();

export const hasToken = () => sessionStorage.getItem(KEY) !== null;

/** @param refusal the error that has ended the previous token */
export function setToken(token, refusal = null) {
    const previous = sessionStorage.getItem(KEY);
    if (token) sessionStorage.setItem(KEY, token);
    else sessionStorage.removeItem(KEY);
    for (const listener of listeners) listener(refusal, previous);
}

/** Calls `listener` with the refusal and the previous token when the token changes or is removed. */
export const onToken = listener => listeners.add(listener);

export const currentToken = () => sessionStorage.getItem(KEY);

/** An error with a user-facing message. `status` is the HTTP status, or 0 if there was no response. */
export class ApiError extends Error {
    /** @param details the node's error object, if it sent one */
    constructor(status, message, details = {}) {
        super(message);
        this.status = status;
        this.code = details.code;
        this.details = details;
    }
}

/** The node's errors are JSON, so any other comes from a proxy. */
const proxyMessage = status => status === 413
    ? "A proxy in front of this node takes nothing this large. Ask the operators to raise its limit (client_max_body_size in nginx)."
    : `A proxy in front of this node returned HTTP ${status}. Try again in a minute, or tell the operators.`;

/** The error of a response. A 401 also ends the tab's token, if that was the one sent. */
function errorFrom(status, text, token, requestId) {
    let problem;
    try {
        const { error } = JSON.parse(text);
        const message = error.code === "invalid_token"
            ? "This access token or API key is not known to this node, or has expired." : error.message;
        problem = new ApiError(status, message, { ...error, requestId });
    } catch {
        problem = new ApiError(status, proxyMessage(status));
    }
    if (status === 401 && token === currentToken()) setToken(null, problem);
    return problem;
}

/** A proxy may serve the node below a path prefix. */
export const nodeURL = path => new URL(`../..${path}`, import.meta.url);

/**
 * Sends a request, by default with the tab's token. Throws unless the response is successful.
 * @param {string} path
 * @param {CallOptions} [options]
 */
export async function call(path, { method = "GET", body, headers, signal, token = sessionStorage.getItem(KEY) } = {}) {
    const fields = { ...token && { Authorization: `Bearer ${token}` }, ...headers };
    const isJSON = body !== undefined && !(body instanceof FormData);
    if (isJSON) fields["Content-Type"] = "application/json";
    let response;
    try {
        response = await fetch(nodeURL(path), {
            method, headers: fields, body: isJSON ? JSON.stringify(body) : body, signal, cache: "no-store",
        });
    } catch (error) {
        if (error.name === "AbortError") throw error;
        throw new ApiError(0, "This node is not responding. Check your connection, or try again in a minute.");
    }
    if (response.ok) return response;
    throw errorFrom(response.status, await response.text().catch(() => ""), token, response.headers.get("x-request-id"));
}

/** Posts a form and returns the response's JSON. Unlike `fetch`, this reports the share that has been sent. */
export const upload = (path, form, headers, signal, onProgress) => new Promise((resolve, reject) => {
    const token = sessionStorage.getItem(KEY);
    const request = new XMLHttpRequest();
    request.open("POST", nodeURL(path));
    request.setRequestHeader("Authorization", `Bearer ${token}`);
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    request.upload.onprogress = event => onProgress(event.loaded / event.total);
    request.onload = () => request.status === 200 ? resolve(request.responseText)
        : reject(errorFrom(request.status, request.responseText, token));
    request.onerror = () => reject(new ApiError(0, "The upload broke off. Check your connection, and send the file again."));
    request.onabort = () => reject(signal.reason);
    signal.onabort = () => request.abort();
    request.send(form);
}).then(JSON.parse);

/** The replicas that responses have named as away, since a page began to load. */
export const replicasAway = new Set();

export async function read(path, options) {
    const body = await (await call(path, options)).json();
    for (const replica of body?.replicasAway ?? []) replicasAway.add(replica);
    return body;
}

/** A path with a query, omitting empty values. */
export function withQuery(path, query) {
    const text = new URLSearchParams(Object.entries(query).filter(([, value]) => value)).toString();
    return text ? `${path}?${text}` : path;
}
