import Base
import Glibc
import Transport

/// Removes the usage event from a stream whose client did not ask for it.
struct UsageEventFilter {
    /// Whether the server puts its fingerprint on the last event, whichever that is. An event with a finish reason then waits for the next, and
    /// gets the fingerprint of the usage event.
    let keepsFingerprint: Bool
    private var held: [UInt8]?

    init(keepsFingerprint: Bool) { self.keepsFingerprint = keepsFingerprint }

    var holdsEvent: Bool { held != nil }

    /// Whether the last of these events may have a finish reason. It stands after the text, among the last few members.
    @inline(__always)
    static func mayFinish(_ events: UnsafeRawBufferPointer) -> Bool {
        guard let end = events.baseAddress.map({ $0 + events.count }) else { return false }
        // Most events of vLLM end like this, and comparing is cheaper than searching.
        let usual: StaticString = "\"finish_reason\":null,\"token_ids\":null}]}\n\n"
        let length = usual.utf8CodeUnitCount
        if events.count >= length, memcmp(end - length, usual.utf8Start, length) == 0 { return false }
        return events.hasFinishReason
    }

    /// - Parameters:
    ///   - events: complete events.
    ///   - haveText: every event carries text, so none is the usage event.
    /// - Returns: the events for the client, or nil if they are unchanged.
    mutating func filter(_ events: UnsafeRawBufferPointer, haveText: Bool) -> [UInt8]? {
        let usage = haveText ? nil : UsageEvent.find(in: events)
        guard usage != nil || held != nil || keepsFingerprint && Self.mayFinish(events) else { return nil }
        var output: [UInt8] = []
        var rest = EventData(events)
        var start = 0
        while let event = rest.next() {
            let isUsage = start == usage?.lowerBound
            start += event.bytes.count
            if let held = takeHeldEvent() { output += isUsage ? Self.addFingerprint(of: event, to: held) : held }
            if isUsage { continue }
            if keepsFingerprint, event.bytes.hasFinishReason { held = Array(event.bytes) } else { output += event.bytes }
        }
        return output
    }

    mutating func takeHeldEvent() -> [UInt8]? { held.take() }

    private static func addFingerprint(of usage: EventData.Event, to event: [UInt8]) -> [UInt8] {
        guard let fingerprint = (try? WireJSON.parse(usage.text))?["system_fingerprint"]?.text,
            !event.withUnsafeBytes({ $0.contains(text: "\"system_fingerprint\"") }),
            let brace = event.lastIndex(of: UInt8(ascii: "}"))
        else { return event }
        return event[..<brace] + Array(#","system_fingerprint":\#(jsonQuoted(fingerprint))"#.utf8) + event[brace...]
    }
}

/// The event of a chat completion stream that carries only token usage: `"choices":[]` and `"usage":{…}`.
enum UsageEvent {
    private static let name: StaticString = "\"usage\":"

    /// Returns the range of the usage event within complete events, or nil if there is none.
    static func find(in events: UnsafeRawBufferPointer) -> Range<Int>? {
        guard let base = events.baseAddress, events.contains(text: name) else { return nil }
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
