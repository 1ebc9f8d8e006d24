// Reads files of a ZIP archive with the browser's decompression (PKWARE's APPNOTE, sections 4.3 and 4.5.3).

const END_SIGNATURE = 0x06054b50;
const END_BYTES = 22;
const MAX_COMMENT_BYTES = 65_535;
const ENTRY_SIGNATURE = 0x02014b50;
const ENTRY_BYTES = 46;
const LOCAL_HEADER_BYTES = 30;
/** A field with this value is in the entry's ZIP64 extension. */
const IN_ZIP64 = 0xffffffff;
const ZIP64_EXTENSION = 1;
const STORED = 0;
/** @type {new (format: string) => TransformStream} */
const Decompression = Reflect.get(globalThis, "DecompressionStream");

/** Thrown when more would be unpacked than the archive was opened for. */
export class TooLarge extends Error {}

/** @param {Blob} blob */
const viewOf = async blob => new DataView(await blob.arrayBuffer());

/** @param {Blob} file */
async function readDirectory(file) {
    const tail = await viewOf(file.slice(-(END_BYTES + MAX_COMMENT_BYTES)));
    let end = tail.byteLength - END_BYTES;
    // Without that record, this throws at the start of the file.
    while (tail.getUint32(end, true) !== END_SIGNATURE) end -= 1;
    const start = tail.getUint32(end + 16, true);
    return viewOf(file.slice(start, start + tail.getUint32(end + 12, true)));
}

/**
 * `[size, packedSize, offset]` of the entry at `at`, whose extensions lie between `from` and `to`.
 * @param {DataView} directory
 * @param {number} at
 * @param {number} from
 * @param {number} to
 */
function readPlace(directory, at, from, to) {
    let position = from;
    while (position < to && directory.getUint16(position, true) !== ZIP64_EXTENSION) {
        position += 4 + directory.getUint16(position + 2, true);
    }
    position += 4;
    return [24, 20, 42].map(field => {
        const value = directory.getUint32(at + field, true);
        if (value !== IN_ZIP64) return value;
        position += 8;
        return Number(directory.getBigUint64(position - 8, true));
    });
}

/** @param {DataView} directory */
function readEntries(directory) {
    const entries = new Map();
    let at = 0;
    while (at < directory.byteLength && directory.getUint32(at, true) === ENTRY_SIGNATURE) {
        const [nameBytes, extensionBytes, commentBytes] = [28, 30, 32].map(field => directory.getUint16(at + field, true));
        const name = new TextDecoder().decode(new Uint8Array(directory.buffer, at + ENTRY_BYTES, nameBytes));
        const extensions = at + ENTRY_BYTES + nameBytes;
        const [, packedSize, offset] = readPlace(directory, at, extensions, extensions + extensionBytes);
        entries.set(name.toLowerCase(), { method: directory.getUint16(at + 10, true), packedSize, offset });
        at = extensions + extensionBytes + commentBytes;
    }
    return entries;
}

/**
 * Counts what really comes out, because an archive can state any size.
 * @param {ReadableStream<Uint8Array>} stream
 * @param {number} maxBytes
 */
async function readText(stream, maxBytes) {
    const reader = stream.getReader();
    const decoder = new TextDecoder();
    const parts = [];
    let bytes = 0;
    while (true) {
        const { value, done } = await reader.read();
        if (done) return parts.join("");
        bytes += value.length;
        if (bytes > maxBytes) {
            await reader.cancel();
            throw new TooLarge();
        }
        parts.push(decoder.decode(value, { stream: true }));
    }
}

/**
 * Returns a function that gives the text of a file by its name, or null if the archive lacks it.
 * @param {Blob} file
 * @param {number} maxFileBytes
 * @returns {Promise<(name: string) => Promise<string | null>>}
 */
export async function openZip(file, maxFileBytes) {
    const entries = readEntries(await readDirectory(file));
    return async name => {
        const entry = entries.get(name.toLowerCase());
        if (!entry) return null;
        const header = await viewOf(file.slice(entry.offset, entry.offset + LOCAL_HEADER_BYTES));
        const start = entry.offset + LOCAL_HEADER_BYTES + header.getUint16(26, true) + header.getUint16(28, true);
        const packed = file.slice(start, start + entry.packedSize).stream();
        return readText(entry.method === STORED ? packed : packed.pipeThrough(new Decompression("deflate-raw")), maxFileBytes);
    };
}
