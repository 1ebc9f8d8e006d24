// Reads a long stream in pieces, between which the page can draw and take clicks.

const PIECE_BYTES = 32_768;
const MAX_BUSY_MILLISECONDS = 25;

let pausedAt = 0;

/** Lets the browser do its other work, if it is due. A timer would be slowed down in a hidden tab. */
export async function pauseIfDue() {
    if (performance.now() - pausedAt < MAX_BUSY_MILLISECONDS) return;
    const { port1, port2 } = new MessageChannel();
    await new Promise(resolve => {
        port1.onmessage = resolve;
        port2.postMessage(null);
    });
    port1.close();
    pausedAt = performance.now();
}

/** @param {ReadableStream<Uint8Array>} stream */
export async function* piecesOf(stream) {
    const reader = stream.getReader();
    try {
        while (true) {
            const { value, done } = await reader.read();
            if (done) return;
            for (let start = 0; start < value.length; start += PIECE_BYTES) {
                await pauseIfDue();
                yield value.subarray(start, start + PIECE_BYTES);
            }
        }
    } finally {
        reader.cancel().catch(() => {});
    }
}
