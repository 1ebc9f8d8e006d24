import Base

@testable import Globus

/// Reads the input as a pickle.
enum PickleTarget {
    static func run(_ input: [UInt8]) throws {
        guard let value = try? PickleReader.read(input) else { return }
        try value.checkLimits()
        let text = WireJSON.write(value, style: .python)
        try check((try? WireJSON.parse(text, limits: .unlimited)) != nil, "a decoded value can be written as JSON")
    }
}

/// Reads the input as a task's result.
enum ResultTarget {
    static func run(_ input: [UInt8]) throws {
        try (try? TaskResult.decode(input.string))?.checkLimits()
        guard let buffers = try? PackedBuffers.unpack(input) else { return }
        try check(Array(PackedBuffers.pack(buffers).utf8), equals: input, "packing is the reverse of unpacking")
    }
}

/// Reads the input as the text of a task's exception.
enum FailureTarget {
    static func run(_ input: [UInt8]) throws {
        let text = input.string
        let failure = RemoteFailure(exceptionText: text)
        let summary = Array(failure.summary.utf8)
        try check((1...SafeSummary.limit + 1).contains(failure.summary.unicodeScalars.count), "the summary is short")
        try check(!summary.includes("\n"), "the summary is one line")
        try check(!summary.includes("://"), "the summary has no address")
        try check((100...599).contains(failure.upstreamStatus ?? 200), "the status is one of HTTP")
        // Compare line by line, because an exception group's indentation is removed.
        for line in Array((failure.upstreamBody ?? "").utf8).split(separator: 10) {
            try check(Array(text.utf8).includes(line.string), "the server's response is part of the text")
        }
    }
}

/// Reads the input as the frames in which a function sends its response back, and compares with a reference reader.
enum FramesTarget {
    private struct Response: Equatable {
        var data: [UInt8] = []
        /// The kind of each control frame, followed by its payload.
        var controls: [[UInt8]] = []
    }

    static func run(_ input: [UInt8]) throws {
        let outcome = try readInAnyPieces(input) { pieces in Outcome { try decode(pieces) } }
        guard let response = outcome.value else { return }
        try check(response, equals: reference(input[...]), "the reference reader finds the same frames")
    }

    private static func decode(_ pieces: [Bytes]) throws -> Response {
        var decoder = ResponseFrameDecoder()
        var response = Response()
        for piece in pieces {
            try piece.withExactCopy { bytes in
                var position = 0
                while true {
                    switch try decoder.next(bytes, &position) {
                    case .frame(let kind, let payload): response.controls.append([kind.rawValue] + payload)
                    case .data(let range): response.data += bytes[range]
                    case .needsMore: return
                    }
                }
            }
        }
        return response
    }

    private static func reference(_ input: Bytes) -> Response {
        var response = Response()
        var rest = input
        while rest.count >= 5, let kind = rest.popFirst() {
            let length = rest.prefix(4).reduce(0) { $0 << 8 | Int($1) }
            let payload = rest.dropFirst(4).prefix(length)
            if kind.isOne(of: "D") {
                response.data += payload
            } else if payload.count == length {
                response.controls.append([kind] + payload)
            }
            rest = rest[payload.endIndex...]
        }
        return response
    }
}
