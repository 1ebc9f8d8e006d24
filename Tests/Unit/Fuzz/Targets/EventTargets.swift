import Base
import Transport

/// Server-sent events, as a reference reader and as the relay see them.
enum EventStream {
    /// The data of each complete event that has any (WHATWG HTML §9.2.6). Like the node, it ignores a `data` line without a colon.
    static func data(in stream: [UInt8]) -> [[UInt8]] {
        let lines = stream[...].components(separatedBy: "\r\n").flatMap {
            $0.split(omittingEmptySubsequences: false) { $0.isOne(of: "\r\n") }
        }
        var events: [[UInt8]] = []
        var dataLines: [Bytes] = []
        for line in lines.dropLast() {
            if let value = line.after("data: ") ?? line.after("data:") { dataLines.append(value) }
            guard line.isEmpty, !dataLines.isEmpty else { continue }
            events.append(Array(dataLines.joined(separator: [10])))
            dataLines = []
        }
        return events
    }

    /// Buffers the pieces, and passes on the complete events after each.
    static func relay(_ pieces: [Bytes], to take: (UnsafeRawBufferPointer) -> Void) {
        var scanner = EventBoundaryScanner()
        var buffer: [UInt8] = []
        for piece in pieces {
            buffer += piece
            let count = buffer.withExactCopy { scanner.completeEvents($0) }
            guard count > 0 else { continue }
            buffer[..<count].withExactCopy(take)
            buffer.removeFirst(count)
            scanner.consumed(count)
        }
    }

    /// One event, with a data line for each line of the text.
    static func event(of text: [UInt8]) -> [UInt8] {
        text.split { $0.isOne(of: "\r\n") }.flatMap { Array("data: ".utf8) + $0 + [10] } + [10]
    }
}

/// Reads the input as a stream of events, and compares with the reference reader.
enum EventsTarget {
    private struct Observation: Equatable {
        var data: [[UInt8]]
        var tokens: Int
        var errors: Int
        var isFinished: Bool
    }

    static func run(_ input: [UInt8]) throws {
        let found = try readInAnyPieces(input, observe)
        try check(found.data, equals: EventStream.data(in: input), "the reference reader finds the same events")
        try check(found.tokens <= found.data.count, "an event counts as one token at most")
        try check(found.isFinished || !found.data.contains { $0.equals("[DONE]") }, "[DONE] ends a stream")
    }

    private static func observe(_ pieces: [Bytes]) -> Observation {
        var observer = StreamObserver()
        var data: [[UInt8]] = []
        EventStream.relay(pieces) { bytes in
            observer.observe(bytes)
            var events = EventData(bytes)
            while let event = events.next() {
                if event.data != nil { data.append(event.text) }
            }
        }
        return Observation(data: data, tokens: observer.tokens, errors: observer.errors, isFinished: observer.finished)
    }
}

/// Scans the input as a server's response, streamed and not, and compares with the parsed JSON.
enum ResponseTarget {
    private struct Scan: Equatable {
        var counts: [Int?]
        var finish: String?
        var renamed: [UInt8]
    }

    private static let counts: [(count: ResponseScanner.Count, name: String)] = [
        (.prompt, "prompt_tokens"), (.completion, "completion_tokens"), (.total, "total_tokens"), (.input, "input_tokens"),
        (.output, "output_tokens"), (.cacheRead, "cache_read_input_tokens"), (.cacheCreation, "cache_creation_input_tokens"),
    ]
    private static let publicName = "public"

    static func run(_ input: [UInt8]) throws {
        _ = try readInAnyPieces(input) { scan($0, isEventStream: true) }
        guard let root = try? WireJSON.parseStrictly(input), root.pairs != nil else {
            // Nothing is promised about a body that is no JSON, except that it can be scanned.
            _ = scan(input.pieces(ofBytes: 1...48), isEventStream: false)
            return
        }
        let found = try readInAnyPieces(input) { scan($0, isEventStream: false) }
        // Servers do not escape the letters of names, and write no negative zero.
        guard !input.includes("\\u00"), !input.includes("-0") else { return }
        try check(found.counts, equals: counts.map { count(root["usage"]?[$0.name]) }, "the counts are those of `usage`")
        let renamed = root["model"]?.text == nil ? root : root.with("model", .string(publicName))
        try check(try? WireJSON.parse(found.renamed), equals: renamed, "renaming changes the model and nothing else")
        if root["response"] == nil, root["message"] == nil {
            let streamed = scan([EventStream.event(of: input)[...]], isEventStream: true)
            try check(streamed.counts, equals: found.counts, "an event has the counts of the same body")
            try check(streamed.finish, equals: found.finish, "an event has the finish reason of the same body")
        }
        try checkChunk(input, root)
    }

    private static func count(_ value: WireValue?) -> Int? {
        guard case .integer(let count) = value, (0..<1_000_000_000).contains(count) else { return nil }
        return Int(count)
    }

    private static func scan(_ pieces: [Bytes], isEventStream: Bool) -> Scan {
        var scanner = ResponseScanner(isEventStream: isEventStream)
        var output = ByteBuffer()
        for piece in pieces { piece.withExactCopy { scanner.scan($0, renamingModelTo: publicName, into: &output) } }
        return Scan(counts: counts.map { scanner[$0.count] }, finish: scanner.finish, renamed: Array(output.readable))
    }

    private static func checkChunk(_ input: [UInt8], _ root: WireValue) throws {
        guard let chunk = input.withExactCopy({ try? ChatChunk.scan($0) }) else { return }
        let choices = root["choices"]?.items ?? []
        let content = chunk.content.map { range in input.withExactCopy { JSONScanner.text($0, in: range) } }
        try check(chunk.choices, equals: choices.count, "a chunk has the choices of its JSON")
        try check(content ?? "", equals: choices.first?["delta"]?["content"]?.text ?? "", "a chunk has its JSON's text")
        try check(chunk.error != nil, equals: root["error"]?.isNull == false, "a chunk has its JSON's error")
    }
}
