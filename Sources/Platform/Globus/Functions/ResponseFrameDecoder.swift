/// Decodes the frames in which our function sends a response back (docs/internals/protocol.md): one byte of kind, four bytes of length, then the
/// payload.
///
/// Input arrives in chunks of any size. Data is passed on as it arrives, before its frame is complete; control frames are buffered.
public struct ResponseFrameDecoder: Sendable {
    public enum Kind: UInt8, Sendable {
        /// `S`: the function has started; JSON.
        case started = 0x53
        /// `H`: status and content type of the server's response; JSON.
        case head = 0x48
        /// `D`: bytes of the response body.
        case data = 0x44
        /// `E`: the error that ended the response; JSON. The last frame.
        case error = 0x45
        /// `Z`: the response is complete; JSON. The last frame.
        case end = 0x5a
    }

    public enum Event: Sendable, Equatable {
        /// A complete control frame.
        case frame(Kind, [UInt8])
        /// A range of the input that holds response data.
        case data(Range<Int>)
        /// More input is needed.
        case needsMore
    }

    /// Why the input is not a valid frame sequence.
    public struct Malformed: Error, Sendable, Equatable, CustomStringConvertible {
        public let reason: String
        public var description: String { reason }
    }

    /// Maximum size of a data frame, in bytes. No streamed response has longer lines.
    public static let maxDataBytes = 1 << 20
    /// Maximum size of any other frame, in bytes.
    public static let maxControlBytes = 65_536

    private var header: [UInt8] = []
    private var kind = Kind.started
    private var remaining = 0
    private var controlPayload: [UInt8] = []
    private var isInsideFrame = false
    private var hasHead = false
    /// True after the last frame.
    public private(set) var hasEnded = false
    /// Data bytes received so far.
    public private(set) var dataCount = 0

    public init() {}

    /// Decodes the next event from `bytes` at `position`, and advances `position` past the consumed bytes.
    public mutating func next(_ bytes: UnsafeRawBufferPointer, _ position: inout Int) throws(Malformed) -> Event {
        while true {
            if !isInsideFrame {
                while header.count < 5, position < bytes.count {
                    header.append(bytes[position])
                    position += 1
                }
                guard header.count == 5 else { return .needsMore }
                try begin()
            }
            if kind == .data {
                if remaining == 0 {
                    isInsideFrame = false
                    continue
                }
                let count = min(remaining, bytes.count - position)
                guard count > 0 else { return .needsMore }
                let range = position..<position + count
                position += count
                remaining -= count
                dataCount += count
                return .data(range)
            }
            let count = min(remaining, bytes.count - position)
            controlPayload.append(contentsOf: bytes[position..<position + count])
            position += count
            remaining -= count
            guard remaining == 0 else { return .needsMore }
            isInsideFrame = false
            if kind == .error || kind == .end { hasEnded = true }
            let payload = controlPayload
            controlPayload = []
            return .frame(kind, payload)
        }
    }

    private mutating func begin() throws(Malformed) {
        guard !hasEnded else { throw Malformed(reason: "a frame follows the last one") }
        guard let found = Kind(rawValue: header[0]) else { throw Malformed(reason: "a frame of unknown kind \(header[0])") }
        let length = header[1...].reduce(0) { $0 << 8 | Int($1) }
        let limit = found == .data ? Self.maxDataBytes : Self.maxControlBytes
        guard length <= limit else {
            throw Malformed(reason: "a frame of \(length) bytes, where \(limit) are allowed")
        }
        switch found {
        case .head:
            guard !hasHead else { throw Malformed(reason: "a second head") }
            hasHead = true
        case .data, .end:
            guard hasHead else { throw Malformed(reason: "data before the head") }
        case .started, .error: break
        }
        kind = found
        remaining = length
        isInsideFrame = true
        header.removeAll(keepingCapacity: true)
    }
}
