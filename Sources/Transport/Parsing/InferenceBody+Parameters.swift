import Glibc

extension InferenceBody {
    /// Members in which users write what they ask, name themselves, or say how the answer is to be sent: no parameters of the answer.
    /// `docs/provenance.md` lists them for those who compute a record's digest again.
    public static let notParameters = Set(notParameterWords.map { "\($0)" })

    private static let notParameterWords: [StaticString] = [
        // The prompt, on any route.
        "messages", "prompt", "input", "system", "instructions", "suffix", "prediction", "tools", "functions", "tokens",
        "query", "queries", "documents", "text_1", "text_2", "image", "mask",
        // Who asks, and for what.
        "user", "metadata", "safety_identifier", "prompt_cache_key", "previous_response_id", "conversation",
        // What is told elsewhere, and how the answer travels.
        "model", "stream", "stream_options", "service_tier", "store", "background",
    ]

    /// The same, at the index of their length.
    private static let notParametersByLength = (0..<32).map { length in
        notParameterWords.filter { $0.utf8CodeUnitCount == length }
    }

    /// Bytes of all parameters together.
    static let parameterBytes = 65_536

    /// The other members of a body, as a JSON object of their own, each as it stands there.
    ///
    /// - Parameter prompt: as `scan` found it: it is stepped over unread.
    /// - Returns: nil where they are too long, or the body is none that `scan` takes.
    public static func parameters(_ body: UnsafeRawBufferPointer, prompt: Range<Int>?) -> [UInt8]? {
        var found: [UInt8] = []
        return appendParameters(of: body, prompt: prompt, to: &found) ? found : nil
    }

    /// The same, added to bytes.
    ///
    /// - Returns: false where they are too long, or the body is none that `scan` takes.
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
        // Written with escapes it may be one of them too.
        guard memchr(walker.pointer + key.lowerBound, 0x5C, key.count) == nil else {
            return !notParameters.contains(JSONScanner.text(body, in: key))
        }
        let first = walker.pointer[key.lowerBound]
        return key.count >= 32
            || !notParametersByLength[key.count].contains { $0.utf8Start[0] == first && walker.isWord(key, $0) }
    }
}
