// Tells a page that its data has changed, at most once a frame.

const watchers = new Set();
/** Calls `watcher` when the state changes. */
export const watch = watcher => watchers.add(watcher);

let isNotifyScheduled = false;
export function notifyWatchers() {
    if (isNotifyScheduled) return;
    isNotifyScheduled = true;
    requestAnimationFrame(() => {
        isNotifyScheduled = false;
        for (const watcher of watchers) watcher();
    });
}
