import CLinux
import Transport

extension Relay {
    /// Writes complete events, omitting the usage event if the client did not ask for it.
    ///
    /// - Parameter haveText: every event carries text, so none is the usage event.
    func write(events: UnsafeRawBufferPointer, haveText: Bool = false) async throws(TransportError) {
        guard dropsUsage, !haveText, let event = UsageEvent.find(in: events) else {
            return try await request.sink.write(events)
        }
        if event.lowerBound > 0 {
            try await request.sink.write(UnsafeRawBufferPointer(rebasing: events[..<event.lowerBound]))
        }
        if event.upperBound < events.count {
            try await request.sink.write(UnsafeRawBufferPointer(rebasing: events[event.upperBound...]))
        }
    }
}

/// The event of a chat completion stream that carries only token usage: `"choices":[]` and `"usage":{…}`.
enum UsageEvent {
    private static let name: StaticString = "\"usage\":"

    /// Returns the range of the usage event within complete events, or nil if there is none.
    static func find(in events: UnsafeRawBufferPointer) -> Range<Int>? {
        guard let base = events.baseAddress, memmem(base, events.count, name.utf8Start, name.utf8CodeUnitCount) != nil else {
            return nil
        }
        var rest = EventData(events)
        while let event = rest.next() {
            guard let data = event.data, !event.isSplit, let chunk = try? ChatChunk.scan(data), isUsageChunk(chunk),
                let start = event.bytes.baseAddress
            else { continue }
            let offset = start - base
            return offset..<offset + event.bytes.count
        }
        return nil
    }

    static func isUsageChunk(_ chunk: ChatChunk) -> Bool {
        chunk.choices == 0 && chunk.usage.isPresent && chunk.error == nil
    }
}

extension InferenceRequest {
    private static let optionsMember = Array(#""stream_options":{"include_usage":true},"#.utf8)
    private static let optionsObject = Array(#"{"include_usage":true}"#.utf8)
    private static let firstOption = Array(#""include_usage":true,"#.utf8)
    private static let onlyOption = Array(#""include_usage":true"#.utf8)
    private static let trueLiteral = Array("true".utf8)

    /// Makes a stream end with a usage event for accounting, even if the client did not ask for one. The client does not see the event.
    ///
    /// - Parameters:
    ///   - scan: the scan of `body`.
    ///   - body: the body that is forwarded.
    public func requestUsageEvent(_ scan: InferenceBody, _ body: UnsafeRawBufferPointer) {
        guard route == .chat || route == .completions else { return }
        usageSplice = Self.usageSplice(scan, body)
    }

    /// Returns nil if the request is not streamed or already asks for usage.
    static func usageSplice(_ scan: InferenceBody, _ body: UnsafeRawBufferPointer) -> BodySplice? {
        guard scan.stream, !scan.includeUsage else { return nil }
        if let word = scan.includeUsageValue { return BodySplice(word, trueLiteral) }
        if let options = scan.streamOptions {
            let start = options.lowerBound + 1
            let next = body[start...].first { ![0x20, 0x09, 0x0A, 0x0D].contains($0) }
            return BodySplice(start..<start, next == UInt8(ascii: "}") ? onlyOption : firstOption)
        }
        if let null = scan.nullStreamOptions { return BodySplice(null, optionsObject) }
        return body.firstIndex(of: UInt8(ascii: "{")).map { BodySplice($0 + 1..<$0 + 1, optionsMember) }
    }

    /// All edits to the body other than the model name, in order.
    var changes: [BodySplice] {
        guard let usageSplice else { return upstreamForm.splices }
        return upstreamForm.splices.isEmpty ? [usageSplice] : upstreamForm.splices.with(usageSplice)
    }
}
