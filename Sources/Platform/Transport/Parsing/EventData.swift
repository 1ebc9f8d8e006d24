import CLinux
import Glibc

/// Iterates over a buffer of complete server-sent events (WHATWG HTML §9.2.6).
public struct EventData {
    public struct Event {
        /// The whole event, including its terminating blank line.
        public var bytes: UnsafeRawBufferPointer
        /// The value of the first `data:` line; nil if there is none, as in comments.
        public var data: UnsafeRawBufferPointer?
        /// Whether the event has more than one data line.
        public var isSplit = false
        /// Whether the event is empty.
        public var isBlank = true
    }

    private let bytes: UnsafeRawBufferPointer
    private var at = 0
    /// The offset of the next line feed, or of the end.
    private var feed = -1

    public init(_ bytes: UnsafeRawBufferPointer) { self.bytes = bytes }

    public mutating func next() -> Event? {
        guard at < bytes.count else { return nil }
        let start = at
        var event = Event(bytes: bytes)
        while at < bytes.count {
            let line = nextLine()
            if line.isEmpty { break }
            event.isBlank = false
            guard line.count >= 5, let first = line.baseAddress, memcmp(first, "data:", 5) == 0 else { continue }
            let skipped = line.count > 5 && line[5] == 0x20 ? 6 : 5
            if event.data == nil {
                event.data = UnsafeRawBufferPointer(rebasing: line[skipped...])
            } else {
                event.isSplit = true
            }
        }
        event.bytes = UnsafeRawBufferPointer(rebasing: bytes[start..<at])
        return event
    }

    /// The next line without its terminator: LF, CRLF or CR.
    private mutating func nextLine() -> UnsafeRawBufferPointer {
        if feed < at { feed = bytes.offset(of: 10, in: at..<bytes.count) ?? bytes.count }
        let end = bytes.offset(of: 13, in: at..<feed) ?? feed
        let line = UnsafeRawBufferPointer(rebasing: bytes[at..<end])
        at = end + 1
        if end < bytes.count, bytes[end] == 13, at < bytes.count, bytes[at] == 10 { at += 1 }
        at = min(at, bytes.count)
        return line
    }
}

extension EventData.Event {
    /// The event's data lines, joined with line feeds.
    public var text: [UInt8] {
        guard isSplit else { return data.map { Array($0) } ?? [] }
        let lines = bytes.split { $0 == 10 || $0 == 13 }.filter { $0.starts(with: "data:".utf8) }
        return Array(lines.map { $0.dropFirst($0.starts(with: "data: ".utf8) ? 6 : 5) }.joined(separator: [10]))
    }
}

extension UnsafeRawBufferPointer {
    public func contains(text: StaticString) -> Bool { offset(of: text) != nil }

    public func offset(of text: StaticString) -> Int? {
        guard let base = baseAddress, let found = memmem(base, count, text.utf8Start, text.utf8CodeUnitCount) else {
            return nil
        }
        return UnsafeRawPointer(found) - base
    }

    public func offset(of byte: UInt8, in range: Range<Int>) -> Int? {
        guard let base = baseAddress, let found = memchr(base + range.lowerBound, Int32(byte), self[range].count) else {
            return nil
        }
        return UnsafeRawPointer(found) - base
    }
}
