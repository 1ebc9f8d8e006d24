/**
 * Yields the server-sent events of a response: `{ id, event, data, comment }`, where `comment` precedes the event.
 * `EventSource` cannot send a token.
 * (WHATWG HTML, 9.2.6.)
 */
export async function* events(response) {
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let partialLine = "";
    let event = { data: [] };
    try {
        while (true) {
            const { value, done } = await reader.read();
            if (done) return;
            const lines = (partialLine + value).split(/\r?\n/);
            partialLine = lines.pop();
            for (const line of lines) {
                if (line === "") {
                    if (!event.data.length) continue;
                    yield { ...event, data: event.data.join("\n") };
                    event = { data: [] };
                    continue;
                }
                const colon = line.indexOf(":");
                if (colon === 0) {
                    event.comment = line.slice(1).trim();
                    continue;
                }
                const name = colon < 0 ? line : line.slice(0, colon);
                const text = colon < 0 ? "" : line.slice(colon + 1).replace(/^ /, "");
                if (name === "data") event.data.push(text);
                else if (name === "event" || name === "id") event[name] = text;
            }
        }
    } finally {
        reader.cancel().catch(() => {});
    }
}
