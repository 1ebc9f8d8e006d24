import Base
import Transport

/// Transforms or inspects a response on its way to the client. Each instance handles one response, on one thread at a time.
public protocol ResponseRewriter: AnyObject {
    /// Rewrites complete server-sent events and appends the result to `output`.
    func rewrite(events: UnsafeRawBufferPointer, into output: inout [UInt8])
    /// Rewrites a complete, non-streamed body.
    func rewrite(body: [UInt8], status: Int) -> [UInt8]
    /// Why a complete body could not be rewritten, in which case another site may be tried; nil on success.
    var fault: String? { get }
    /// Whether `finishPendingWork` must be called.
    var hasPendingWork: Bool { get }
    /// Waits for work that must finish before the client receives the latest output, and may append its result to `output`.
    func finishPendingWork(_ output: inout [UInt8]) async

    /// The memory that it keeps from one call to the next, in bytes.
    var heldBytes: Int { get }
    /// At most how many bytes of what it holds these events make it write.
    func repeatedBytes(after events: UnsafeRawBufferPointer) -> Int
    /// The memory that it takes to rewrite a body or events, in bytes.
    func workingMemory(for input: UnsafeRawBufferPointer) -> Int
}

extension ResponseRewriter {
    public var fault: String? { nil }
    public var hasPendingWork: Bool { false }
    public func finishPendingWork(_ output: inout [UInt8]) async {}
    public var heldBytes: Int { 0 }
    public func repeatedBytes(after events: UnsafeRawBufferPointer) -> Int { 0 }
    public func workingMemory(for input: UnsafeRawBufferPointer) -> Int { WireJSON.workingMemory(for: input) }
}

/// Writes a server-sent event that is named after the `type` of its JSON object.
struct TypedEvent: ~Copyable {
    private var text = TextBuffer()

    /// - Parameter type: needs no escapes. Neither do the names of members.
    init(_ type: String) {
        text.append("event: ")
        text.append(type)
        text.append("\ndata: {\"type\":\"")
        text.append(type)
        text.append("\"")
    }

    mutating func add(_ name: StaticString, _ value: WireValue) {
        begin(name)
        text.append(value: value)
    }

    /// Adds an object that has a `type` and one text.
    mutating func add(_ name: StaticString, type: StaticString, _ member: StaticString, _ content: String) {
        begin(name)
        text.append("{\"type\":\"")
        text.append(type)
        text.append("\"")
        add(member, .string(content))
        text.append("}")
    }

    private mutating func begin(_ name: StaticString) {
        text.append(",\"")
        text.append(name)
        text.append("\":")
    }

    consuming func write(to output: inout [UInt8]) {
        text.append("}\n\n")
        text.withBytes { output.append(contentsOf: $0) }
    }
}

extension EventData.Event {
    /// The event's data, with its lines joined. The bytes are valid during the call only.
    func withData(_ take: (UnsafeRawBufferPointer) -> Void) {
        if isSplit { text.withUnsafeBytes(take) } else if let data { take(data) }
    }
}

extension ParseLimits {
    /// For a server's response or event, whose size the relay has limited and whose memory it has reserved.
    package static let response = {
        var limits = ParseLimits(bytes: .max)
        limits.items = .max
        return limits
    }()
}

extension UnsafeRawBufferPointer {
    /// Bytes that are written when a chat completion ends; 0 if these events cannot be its last. A few are not worth the search.
    func ifLast(_ bytes: Int) -> Int {
        let areFew = bytes <= MemoryAccount.freeBytes * 3 / 4
        return areFew || contains(text: "[DONE]") || contains(text: "\"error\"") ? bytes : 0
    }
}
