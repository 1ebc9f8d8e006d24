// Whose work this tab shows. Work outlasts the end of a login, and is discarded at a logout or when another user logs in.

const PLACE = new URL(".", import.meta.url).pathname;
const OWNER_KEY = `owner ${PLACE}`;
const NOTES_KEY = `notes ${PLACE}`;
const listeners = new Set();

/**
 * Calls `listener` when the work must be discarded.
 * @param {() => unknown} listener
 */
export const onOtherUser = listener => listeners.add(listener);

/** @param {string | null} subject the user's, or null for nobody's */
export function setOwner(subject) {
    if (subject !== null && subject === sessionStorage.getItem(OWNER_KEY)) return;
    sessionStorage.removeItem(NOTES_KEY);
    if (subject === null) sessionStorage.removeItem(OWNER_KEY);
    else sessionStorage.setItem(OWNER_KEY, subject);
    for (const listener of listeners) listener();
}

const notes = () => JSON.parse(sessionStorage.getItem(NOTES_KEY) ?? "{}");

/**
 * What `remember` has stored.
 * @param {string} name
 */
export const recall = name => notes()[name];

/**
 * Keeps a value, such as a draft, while the tab leaves for the identity provider or is reloaded.
 * @param {string} name
 * @param {unknown} value
 */
export function remember(name, value) {
    try {
        sessionStorage.setItem(NOTES_KEY, JSON.stringify({ ...notes(), [name]: value }));
    } catch {
        // The storage is full. The page still has the value.
    }
}
