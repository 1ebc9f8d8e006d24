import Base
import Dialects
import Transport

/// A request body that this node generated to replace the client's. Its bytes have a stable address, because sends may suspend.
public final class GeneratedBody {
    private let text: TextBuffer
    private let reservation: Reservation

    public var bytes: UnsafeRawBufferPointer { text.unsafeBytes }

    /// - Parameter reservation: the memory in which the text was made. What the text takes stays reserved.
    public init(_ text: consuming TextBuffer, _ reservation: Reservation) throws(MemoryShortage) {
        text.shrinkToFit()
        try reservation.resize(to: text.count)
        self.text = text
        self.reservation = reservation
    }

    /// An edited copy of a body.
    public convenience init(_ body: UnsafeRawBufferPointer, with splices: [BodySplice], charging memory: MemoryAccount)
        throws(MemoryShortage)
    {
        let reservation = try memory.reserve(splices.size(of: body))
        try self.init(TextBuffer(body, with: splices), reservation)
    }
}

extension TextBuffer {
    init(_ body: UnsafeRawBufferPointer, with splices: [BodySplice]) {
        self.init(capacity: splices.size(of: body))
        splices.forEachPiece(of: body) { append(bytes: $0) }
    }
}

extension RoutingFailure {
    /// Another site may have the memory.
    init(_ shortage: MemoryShortage) {
        guard shortage.status == 413 else {
            self.init(.overloaded, status: 503, shortage.message, retryAfterSeconds: 2)
            return
        }
        self.init(.unsupported, status: 413, shortage.message)
        let body = openAIError(message: shortage.message, type: "invalid_request_error", code: "request_too_large")
        self.upstreamResponse = (413, "application/json", Array(body.utf8))
        self.isSpecificToSite = true
    }

    static func ifShort<Value>(_ reserve: () throws(MemoryShortage) -> Value) throws(RoutingFailure) -> Value {
        do { return try reserve() } catch { throw RoutingFailure(error) }
    }
}
