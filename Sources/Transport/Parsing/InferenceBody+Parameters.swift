import Glibc

extension InferenceBody {
    /// Body members that are not generation parameters: they hold the prompt, identify the user or control delivery. `docs/provenance.md` lists
    /// them for anyone who recomputes a record's digest.
    public static let nonParameterKeys = Set(notParameterWords.map { "\($0)" })

    private static let notParameterWords: [StaticString] = [
        // The prompt, on any route.
        "messages", "prompt", "input", "system", "instructions", "suffix", "prediction", "tools", "functions", "tokens",
        "query", "queries", "documents", "text_1", "text_2", "image", "mask",
        // The user's identity and context.
        "user", "metadata", "safety_identifier", "prompt_cache_key", "previous_response_id", "conversation",
        // Fields recorded elsewhere, and delivery options.
        "model", "stream", "stream_options", "service_tier", "store", "background",
    ]

    /// The same keys, indexed by length.
    private static let notParametersByLength = (0..<32).map { length in
        notParameterWords.filter { $0.utf8CodeUnitCount == length }
    }

    /// Maximum total size of the parameters.
    static let parameterBytes = 65_536

    /// The body's generation parameters as a JSON object, with each member copied verbatim.
    ///
    /// - Parameter prompt: the prompt's range from `scan`; it is skipped without being read.
    /// - Returns: nil if the parameters are too large or the body is invalid.
    public static func parameters(_ body: UnsafeRawBufferPointer, prompt: Range<Int>?) -> [UInt8]? {
        var found: [UInt8] = []
        return appendParameters(of: body, prompt: prompt, to: &found) ? found : nil
    }

    /// Like `parameters`, but appends to `found`.
    ///
    /// - Returns: false if the parameters are too large or the body is invalid.
    public static func appendParameters(
        of body: UnsafeRawBufferPointer, prompt: Range<Int>?, to found: inout [UInt8]
    ) -> Bool {
        guard let pointer = body.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return false }
        var walker = JSONWalker(pointer: pointer, at: 0, end: body.count)
        let first = found.count
        found.append(0x7B)
        do throws(JSONSyntaxError) {
            var more = try walker.openWholeObject()
            while more {
                let key = try walker.key()
                let start = walker.at
                if let prompt, prompt.lowerBound == start, prompt.upperBound <= body.count {
                    walker.at = prompt.upperBound
                } else {
                    try walker.value(depth: 1)
                }
                if isParameter(walker, key, body) {
                    guard found.count - first + key.count + walker.at - start < parameterBytes else { return false }
                    if found.count > first + 1 { found.append(0x2C) }
                    found.append(contentsOf: UnsafeRawBufferPointer(rebasing: body[(key.lowerBound - 1)...key.upperBound]))
                    found.append(0x3A)
                    found.append(contentsOf: UnsafeRawBufferPointer(rebasing: body[start..<walker.at]))
                }
                more = try walker.nextMember()
            }
        } catch { return false }
        found.append(0x7D)
        return true
    }

    private static func isParameter(_ walker: JSONWalker, _ key: Range<Int>, _ body: UnsafeRawBufferPointer) -> Bool {
        // A key with escapes must be decoded before it is compared.
        guard memchr(walker.pointer + key.lowerBound, 0x5C, key.count) == nil else {
            return !nonParameterKeys.contains(JSONScanner.text(body, in: key))
        }
        let first = walker.pointer[key.lowerBound]
        return key.count >= 32
            || !notParametersByLength[key.count].contains { $0.utf8Start[0] == first && walker.isWord(key, $0) }
    }
}
