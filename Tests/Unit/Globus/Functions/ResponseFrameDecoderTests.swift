import Globus
import Testing

/// Decodes valid frames in chunks of every size, and rejects invalid ones.
@Suite struct ResponseFrameDecoderTests {
    static func frame(_ kind: ResponseFrameDecoder.Kind, _ payload: String) -> [UInt8] {
        frame(kind.rawValue, payload.utf8.count, payload)
    }

    static func frame(_ kind: UInt8, _ length: Int, _ payload: String) -> [UInt8] {
        [kind] + (0..<4).map { UInt8(truncatingIfNeeded: length >> (24 - $0 * 8)) } + Array(payload.utf8)
    }

    /// Decodes bytes in chunks of one size. Returns the control frames as text, and the data joined.
    static func read(_ bytes: [UInt8], chunkSize: Int) throws(ResponseFrameDecoder.Malformed) -> (
        controlFrames: [String], data: String, ended: Bool
    ) {
        var frames = ResponseFrameDecoder()
        var controlFrames: [String] = []
        var data: [UInt8] = []
        var start = 0
        while start < bytes.count {
            let part = Array(bytes[start..<min(start + chunkSize, bytes.count)])
            start += chunkSize
            var position = 0
            reading: while true {
                let at = position
                var next = at
                var event = ResponseFrameDecoder.Event.needsMore
                var failure: ResponseFrameDecoder.Malformed?
                part.withUnsafeBytes { raw in
                    do throws(ResponseFrameDecoder.Malformed) { event = try frames.next(raw, &next) } catch {
                        failure = error
                    }
                }
                if let failure { throw failure }
                position = next
                switch event {
                case .needsMore: break reading
                case .data(let range): data += part[range]
                case .frame(let kind, let payload):
                    controlFrames.append("\(kind) \(String(decoding: payload, as: UTF8.self))")
                }
            }
        }
        return (controlFrames, String(decoding: data, as: UTF8.self), frames.hasEnded)
    }

    @Test(arguments: [1, 2, 3, 5, 7, 64, 10_000])
    func responseIsDecodedFromChunksOfAnySize(_ chunkSize: Int) throws {
        let text = String(repeating: "data: {\"x\":1}\n\n", count: 50)
        let bytes =
            Self.frame(.started, "{}") + Self.frame(.head, "{\"status\":200}") + Self.frame(.data, text)
            + Self.frame(.data, "") + Self.frame(.data, "tail") + Self.frame(.end, "{\"bytes\":754}")
        let read = try Self.read(bytes, chunkSize: chunkSize)
        #expect(read.controlFrames == ["started {}", "head {\"status\":200}", "end {\"bytes\":754}"])
        #expect(read.data == text + "tail")
        #expect(read.ended)
    }

    static let malformed: [(String, [UInt8])] = [
        ("unknown kind", frame(0x41, 1, "x")),
        ("data before the head", frame(.data, "x")),
        ("end before the head", frame(.end, "{}")),
        ("two heads", frame(.head, "{}") + frame(.head, "{}")),
        ("after the end", frame(.head, "{}") + frame(.end, "{}") + frame(.data, "x")),
        ("after an error", frame(.error, "{}") + frame(.started, "{}")),
        ("ten megabytes in one frame", frame(.head, "{}") + frame(0x44, 10 << 20, "x")),
        ("a note that is too long", frame(0x53, 65_537, "x")),
        ("a length of four gigabytes", frame(.head, "{}") + [0x44, 0xff, 0xff, 0xff, 0xff]),
    ]

    @Test(arguments: malformed)
    func malformedFramesAreRejected(_ name: String, _ bytes: [UInt8]) {
        #expect(throws: ResponseFrameDecoder.Malformed.self, "\(name)") { try Self.read(bytes, chunkSize: 3) }
    }

    @Test func truncatedResponseHasNotEnded() throws {
        let bytes = Self.frame(.head, "{}") + Self.frame(.data, "abc")
        for cut in 0..<bytes.count { #expect(try !Self.read(Array(bytes[..<cut]), chunkSize: 4).ended) }
    }
}

@Test func theFunctionsAreEmbedded() { #expect(!GlobusFunctions.inferenceSource.isEmpty) }
