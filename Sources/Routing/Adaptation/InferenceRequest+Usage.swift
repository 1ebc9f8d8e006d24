import APITypes
import LocalModels
import Transport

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
        form.usageSplice = Self.usageSplice(scan, body)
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
}
