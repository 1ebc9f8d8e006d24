// Reads and writes ZIP archives with the browser's compression (PKWARE's APPNOTE, sections 4.3 and 4.5.3).

import { piecesOf } from "./pieces.js";

const END_SIGNATURE = 0x06054b50;
const END_BYTES = 22;
const MAX_COMMENT_BYTES = 65_535;
const ENTRY_SIGNATURE = 0x02014b50;
const ENTRY_BYTES = 46;
const LOCAL_SIGNATURE = 0x04034b50;
const LOCAL_HEADER_BYTES = 30;
/** A field with this value is in the entry's ZIP64 extension. */
const IN_ZIP64 = 0xffffffff;
const ZIP64_EXTENSION = 1;
const STORED = 0;
const DEFLATED = 8;
const VERSION = 20;
/** 1 January 1980. */
const FIRST_DATE = 0x21;
const GZIP_HEADER_BYTES = 10;
const GZIP_TRAILER_BYTES = 8;
/** @type {new (format: string) => TransformStream} */
const Compression = Reflect.get(globalThis, "CompressionStream");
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

/**
 * Some programs write names as Windows does.
 * @param {string} name
 */
const keyOf = name => name.toLowerCase().replaceAll("\\", "/").replace(/^\.?\//, "");

/** @param {DataView} directory */
function readEntries(directory) {
    const entries = new Map();
    let at = 0;
    while (at < directory.byteLength && directory.getUint32(at, true) === ENTRY_SIGNATURE) {
        const [nameBytes, extensionBytes, commentBytes] = [28, 30, 32].map(field => directory.getUint16(at + field, true));
        const name = new TextDecoder().decode(new Uint8Array(directory.buffer, at + ENTRY_BYTES, nameBytes));
        const extensions = at + ENTRY_BYTES + nameBytes;
        const [size, packedSize, offset] = readPlace(directory, at, extensions, extensions + extensionBytes);
        entries.set(keyOf(name), { method: directory.getUint16(at + 10, true), size, packedSize, offset });
        at = extensions + extensionBytes + commentBytes;
    }
    return entries;
}

/**
 * @param {Blob} file
 * @param {number} maxFileBytes
 */
export async function openZip(file, maxFileBytes) {
    const entries = readEntries(await readDirectory(file));
    return {
        /** @type {(name: string) => number} The unpacked size that the archive states, or 0 if it lacks the file. */
        sizeOf: name => entries.get(keyOf(name))?.size ?? 0,
        /**
         * The pieces of a file. A missing one has none.
         * @param {string} name
         * @param {(bytes: number) => void} [onPiece]
         */
        async *read(name, onPiece) {
            const entry = entries.get(keyOf(name));
            if (!entry) return;
            const header = await viewOf(file.slice(entry.offset, entry.offset + LOCAL_HEADER_BYTES));
            const start = entry.offset + LOCAL_HEADER_BYTES + header.getUint16(26, true) + header.getUint16(28, true);
            const packed = inSmallPieces(file.slice(start, start + entry.packedSize));
            // Counts what really comes out, because an archive can state any size.
            let bytes = 0;
            for await (const piece of piecesOf(entry.method === STORED ? packed : packed.pipeThrough(new Decompression("deflate-raw")))) {
                bytes += piece.length;
                if (bytes > maxFileBytes) throw new TooLarge();
                onPiece?.(piece.length);
                yield piece;
            }
        },
    };
}

/** @param {AsyncIterator<Uint8Array | string> | Iterator<string>} pieces */
const streamOf = pieces => new ReadableStream({
    async pull(controller) {
        const { value, done } = await pieces.next();
        if (done) controller.close();
        else controller.enqueue(value);
    },
    cancel: async () => void await pieces.return?.(),
});

/**
 * The browser unpacks each piece at once, to as much as a thousand times its size.
 * @param {Blob} blob
 */
const inSmallPieces = blob => streamOf(piecesOf(blob.stream()));

/** @param {number[]} values */
const words = (...values) => new Uint8Array(values.flatMap(value => [value, value >>> 8]));
/** @param {number[]} values */
const doubleWords = (...values) => words(...values.flatMap(value => [value, value >>> 16]));

/**
 * gzip has the checksum and the size that ZIP needs (RFC 1952).
 * @param {AsyncIterator<string> | string} text
 */
async function pack(text) {
    const bytes = streamOf(typeof text === "string" ? [text].values() : text).pipeThrough(new TextEncoderStream());
    const pieces = [];
    for await (const piece of piecesOf(bytes.pipeThrough(new Compression("gzip")))) pieces.push(piece);
    const gzip = new Blob(pieces);
    const trailer = await viewOf(gzip.slice(-GZIP_TRAILER_BYTES));
    return {
        packed: gzip.slice(GZIP_HEADER_BYTES, -GZIP_TRAILER_BYTES), checksum: trailer.getUint32(0, true), size: trailer.getUint32(4, true),
    };
}

/**
 * @param {Record<string, AsyncIterator<string> | string>} files texts of less than 4 GB, by names in ASCII
 * @param {string} type
 */
export async function writeZip(files, type) {
    const contents = [];
    const entries = [];
    let offset = 0;
    for (const [name, text] of Object.entries(files)) {
        const { packed, checksum, size } = await pack(text);
        const description = [words(VERSION, 0, DEFLATED, 0, FIRST_DATE), doubleWords(checksum, packed.size, size), words(name.length, 0)];
        contents.push(doubleWords(LOCAL_SIGNATURE), ...description, name, packed);
        entries.push(new Blob([
            doubleWords(ENTRY_SIGNATURE), words(VERSION), ...description, words(0, 0, 0), doubleWords(0, offset), name,
        ]));
        offset += LOCAL_HEADER_BYTES + name.length + packed.size;
    }
    const directory = new Blob(entries);
    const end = [doubleWords(END_SIGNATURE), words(0, 0, entries.length, entries.length), doubleWords(directory.size, offset), words(0)];
    return new Blob([...contents, directory, ...end], { type });
}
