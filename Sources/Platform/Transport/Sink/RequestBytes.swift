/// The raw head and body of one request, either in its connection's input buffer or in its own storage. Confined to its loop.
public final class RequestBytes {
    /// Its ranges are offsets into `bytes`.
    public internal(set) var head = HTTPHead(.request)
    /// The connection whose buffer holds the bytes; nil if they are in `text`.
    private let stream: Stream?
    private var text = ByteBuffer()
    /// A copy of the head, made when the body is streamed.
    var detachedHead: [UInt8]?

    /// The owner of the memory share that the request uses. Set it before the body is read.
    public var user = ""
    private let budget: MemoryBudget
    private var account: MemoryAccount?
    /// The memory of `text`.
    private var reservation: Reservation?

    /// Creates the instance that a connection reuses for all its requests.
    init(_ stream: Stream, _ budget: MemoryBudget) {
        self.stream = stream
        self.budget = budget
    }

    /// The account for the body and for all that is made from it.
    public var memory: MemoryAccount {
        let account = account ?? budget.account(of: user)
        self.account = account
        return account
    }

    func endAccount() {
        account = nil
        user = ""
    }

    /// Creates a request that has no connection of its own.
    ///
    /// - Throws: if the head exceeds the limits.
    public init(_ text: consuming RequestText) throws(HTTPSyntaxError) {
        stream = nil
        (budget, account, reservation) = (text.reservation.account.budget, text.reservation.account, text.reservation)
        self.text = text.take()
        guard try head.parse(self.text.readable, limits: HTTPLimits()) else {
            throw HTTPSyntaxError(status: 400, reason: "the request head is incomplete")
        }
    }

    /// The bytes that the head's ranges point into. Those of a connection are valid until the next read from it.
    public var bytes: UnsafeRawBufferPointer { stream?.input.readable ?? text.readable }

    /// The range of the body, for a request with its own storage.
    public var body: Range<Int> { head.length..<bytes.count }

    /// Calls `body` with the head's bytes, also after the request's body was streamed.
    public func withHead<Result>(_ body: (borrowing HTTPHead, UnsafeRawBufferPointer) -> Result) -> Result {
        if let detachedHead { return detachedHead.withUnsafeBytes { body(head, $0) } }
        return body(head, bytes)
    }

    /// A header field's value as text; nil without the field.
    public func text(_ name: HTTPFieldName) -> String? {
        withHead { head, bytes in head.first(name).map { String(decoding: bytes[$0], as: UTF8.self) } }
    }

    /// The values of all header fields of a name, in order; together they are one list (RFC 9110 §5.3).
    public func texts(_ name: HTTPFieldName) -> [String] {
        withHead { head, bytes in
            head.fields.filter { $0.name == name }.map { String(decoding: bytes[$0.valueRange], as: UTF8.self) }
        }
    }

    /// A header field's value as text, by its name in lower case.
    public func text(named name: StaticString) -> String? {
        withHead { head, bytes in head.first(named: name, in: bytes).map { String(decoding: bytes[$0], as: UTF8.self) } }
    }

    /// The values of all header fields of a name in lower case, in order.
    public func texts(named name: StaticString) -> [String] {
        withHead { head, bytes in
            head.fields.filter { equalsFolded(UnsafeRawBufferPointer(rebasing: bytes[$0.nameRange]), name) }.map {
                String(decoding: bytes[$0.valueRange], as: UTF8.self)
            }
        }
    }
}

/// Builds the bytes of a request that has no connection of its own.
///
/// `@unchecked Sendable`: it cannot be copied, and nothing else points to its buffer.
public struct RequestText: ~Copyable, @unchecked Sendable {
    private var bytes = ByteBuffer()
    fileprivate let reservation: Reservation

    /// - Parameter target: the request path.
    public init(_ target: some Sequence<UInt8>, charging memory: MemoryAccount) {
        reservation = Reservation(memory)
        bytes.append("POST ")
        bytes.append(Array(target))
        bytes.append(" HTTP/1.1\r\nHost: localhost\r\n")
    }

    /// Adds a header. Control bytes in the value become spaces, which prevents header injection.
    public mutating func field(_ name: some Sequence<UInt8>, _ value: some Sequence<UInt8>) {
        bytes.append(Array(name))
        bytes.append(": ")
        bytes.append(value.map { $0 < 32 && $0 != 9 || $0 == 127 ? 32 : $0 })
        bytes.append("\r\n")
    }

    public mutating func end(body: UnsafeRawBufferPointer) throws(MemoryShortage) {
        try reservation.resize(to: body.count)
        bytes.append("Content-Length: \(body.count)\r\n\r\n")
        bytes.reserveCapacity(bytes.count + body.count)
        bytes.append(body)
    }

    fileprivate consuming func take() -> ByteBuffer { bytes }
}

extension RequestBytes {
    /// Copies the request without its connection-specific headers. The token is retained because it proves ownership of resources; it never
    /// leaves this node.
    ///
    /// - Parameter body: the body's range in `bytes`.
    public func copy(body: Range<Int>) throws(MemoryShortage) -> RequestText {
        let bytes = bytes
        var copy = RequestText(bytes[head.target], charging: memory)
        for field in head.fields where !isConnectionSpecific(field, bytes) {
            copy.field(bytes[field.nameRange], bytes[field.valueRange])
        }
        try copy.end(body: UnsafeRawBufferPointer(rebasing: bytes[body]))
        return copy
    }

    private func isConnectionSpecific(_ field: HTTPField, _ bytes: UnsafeRawBufferPointer) -> Bool {
        switch field.name {
        case .contentLength, .expect, .host: true
        case .authorization, .xAPIKey: false
        default: head.isHopByHop(field, in: bytes)
        }
    }
}
