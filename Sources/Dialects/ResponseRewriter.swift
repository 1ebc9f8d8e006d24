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
    /// Waits for work that must finish before the client receives the latest output, and may append its result to `output`.
    func finishPendingWork(_ output: inout [UInt8]) async

    /// The memory that it keeps from one call to the next, in bytes.
    var heldBytes: Int { get }
    /// How many bytes of what it holds these events may make it write.
    func repeatedBytes(after events: UnsafeRawBufferPointer) -> Int
    /// The memory that it takes to rewrite a body or events, in bytes.
    func workingMemory(for input: UnsafeRawBufferPointer) -> Int
}

extension ResponseRewriter {
    public var fault: String? { nil }
    public func finishPendingWork(_ output: inout [UInt8]) async {}
    public var heldBytes: Int { 0 }
    public func repeatedBytes(after events: UnsafeRawBufferPointer) -> Int { 0 }
    public func workingMemory(for input: UnsafeRawBufferPointer) -> Int { WireJSON.workingMemory(for: input) }
}

extension [UInt8] {
    /// Appends a named server-sent event.
    mutating func appendEvent(_ name: String, _ data: WireValue) {
        self += "event: \(name)\ndata: ".utf8
        WireJSON.buffer(of: data).withBytes { self += $0 }
        self += [10, 10]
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
    /// Whether these events may be the last of a chat completion.
    var mayEndChat: Bool { contains(text: "[DONE]") || contains(text: "\"error\"") }
}
