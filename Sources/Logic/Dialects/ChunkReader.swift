import Base
import Glibc
import Transport

/// Reads the chunks of a chat completion's stream.
///
/// Nearly every chunk differs from the one before it only in one string. Such a chunk is recognized by comparing its bytes, without being parsed.
struct ChunkReader {
    /// A text that is all that its chunk adds. It is not empty.
    struct Piece {
        enum Kind {
            case text, thought
            /// More arguments of a tool call that has begun. `number` is the call's `index` field.
            case arguments(number: Int?)
        }

        let kind: Kind
        let text: String
    }

    /// The last chunk that had only a piece, without that string and its quotes.
    private var pattern: [UInt8] = []
    /// Where in `pattern` the string was, and what it was.
    private var gap: (offset: Int, kind: Piece.Kind)?

    /// The memory of a pattern is not reserved.
    private static let maxPatternBytes = 2048

    /// Nil unless the chunk is an earlier one with another text.
    func piece(in data: UnsafeRawBufferPointer) -> Piece? {
        guard let gap, data.count > pattern.count, let start = data.baseAddress else { return nil }
        let string = gap.offset..<gap.offset + data.count - pattern.count
        let matches = pattern.withUnsafeBytes { pattern in
            guard let known = pattern.baseAddress else { return false }
            return memcmp(start, known, gap.offset) == 0
                && memcmp(start + string.upperBound, known + gap.offset, pattern.count - gap.offset) == 0
        }
        guard matches, let text = JSONScanner.string(data, filling: string), !text.isEmpty else { return nil }
        return Piece(kind: gap.kind, text: text)
    }

    /// Reads any chunk in place.
    ///
    /// - Parameter take: gets nil if the data is not JSON. It may keep only what is `detached`.
    /// - Returns: the reader for the chunks that follow.
    func read(_ data: UnsafeRawBufferPointer, _ take: (WireValue?) -> Void) -> ChunkReader {
        guard let outline = JSONOutline(object: data, limits: .response) else {
            // Python also writes `-Infinity` and lone surrogates.
            take(try? WireJSON.parse(data, limits: .response))
            return self
        }
        return outline.withRoot(of: data) { chunk in
            take(chunk.value)
            guard data.count <= Self.maxPatternBytes, let (string, kind) = Self.onlyPiece(of: chunk) else { return self }
            let pattern = Array(data[..<string.range.lowerBound]) + data[string.range.upperBound...]
            return ChunkReader(pattern: pattern, gap: (string.range.lowerBound, kind))
        }
    }

    /// Nil if the chunk has anything else that a translation reads.
    private static func onlyPiece(of chunk: JSONSlice) -> (JSONSlice, Piece.Kind)? {
        guard chunk["usage"] == nil, chunk["error"] == nil, chunk["object"]?.isString("error") != true,
            let choice = onlyElement(of: chunk["choices"]), choice["index"]?.value.integer ?? 0 == 0,
            choice["finish_reason"] == nil, choice["logprobs"] == nil, let delta = choice["delta"]
        else { return nil }
        let texts: [(String, Piece.Kind)] = [("content", .text), ("reasoning_content", .thought), ("reasoning", .thought)]
        var found = texts.compactMap { name, kind in delta[name].map { ($0, kind) } }.filter { !$0.0.isString("") }
        if let calls = delta["tool_calls"], !calls.isEmpty {
            guard let call = onlyElement(of: calls), call["id"] == nil, let function = call["function"],
                function["name"] == nil, let arguments = function["arguments"]
            else { return nil }
            found.append((arguments, .arguments(number: call["index"]?.value.integer)))
        }
        guard found.count == 1, found[0].0.isString, delta["refusal"] == nil else { return nil }
        return found[0]
    }

    private static func onlyElement(of list: JSONSlice?) -> JSONSlice? {
        guard let list, list.isArray else { return nil }
        var elements = list.makeIterator()
        let first = elements.next()
        return elements.next() == nil ? first : nil
    }
}
