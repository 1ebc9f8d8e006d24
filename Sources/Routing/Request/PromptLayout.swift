import Dialects
import Selection
import Transport

/// Where a body has what its model reads, and what sets its cache apart.
struct PromptLayout {
    let scan: InferenceBody
    let body: UnsafeRawBufferPointer

    /// More of a key or salt is not hashed.
    private static let maxKeyBytes = 1024
    /// Claude Code's billing note stands within this many bytes from the start of its instructions.
    private static let maxBillingBytes = 512

    /// - Parameter sharers: a hash of who shares cached prompts with this request.
    func prefixes(model: String, sharers: UInt64, in index: PrefixIndex)
        -> PromptPrefixes
    {
        var builder = PromptPrefixes.Builder(for: index, hasFiles: scan.hasImages || scan.hasAudio)
        builder.separate(by: model)
        withUnsafeBytes(of: sharers) { builder.separate(by: $0) }
        if let salt { builder.separate(by: salt) }
        if let key { builder.setKey(key) }
        if let tools = scan.tools { builder.append(bytes(tools)) }
        if let instructions = scan.instructions { builder.append(bytes(withoutBillingNote(instructions))) }
        if let prompt = scan.prompt {
            let openingEnd = prompt.contains(scan.firstTurnEnd) ? scan.firstTurnEnd : prompt.upperBound
            append(prompt.lowerBound..<openingEnd, to: &builder)
            if case let turns = openingEnd..<prompt.upperBound, bytes(turns).contains(UInt8(ascii: "{")) {
                builder.endOpening()
                append(turns, to: &builder)
            }
        }
        return PromptPrefixes(builder, tokens: scan.estimatedPromptTokens)
    }

    /// A linked file ends a prefix, since a short address stands for many tokens.
    private func append(_ part: Range<Int>, to builder: inout PromptPrefixes.Builder) {
        var start = part.lowerBound
        for end in scan.linkEnds where part.contains(end) {
            builder.append(bytes(start..<end))
            builder.appendLinkedFile()
            start = end
        }
        builder.append(bytes(start..<part.upperBound))
    }

    /// `RequestNeeds.affinity`. Unlike the prefixes, it is the same at every node.
    func affinity(model: String, sharers: UInt64) -> UInt64 {
        guard let key else { return 0 }
        return AffinityKey.hash(key, AffinityKey.hash(model, sharers)) | 1
    }

    private var key: UnsafeRawBufferPointer? {
        scan.promptCacheKey.flatMap { $0.isEmpty ? nil : bytes($0.prefix(Self.maxKeyBytes)) }
    }

    private var salt: UnsafeRawBufferPointer? {
        scan.kind(of: .cacheSalt) == nil ? nil : scan.cacheFields.salt.map { bytes($0.prefix(Self.maxKeyBytes)) }
    }

    private func bytes(_ range: Range<Int>) -> UnsafeRawBufferPointer { UnsafeRawBufferPointer(rebasing: body[range]) }

    /// The note differs between requests, and no model gets it. It ends with its line or its string.
    private func withoutBillingNote(_ instructions: Range<Int>) -> Range<Int> {
        let start = instructions.prefix(Self.maxBillingBytes)
        let prefix = UnsafeRawBufferPointer(start: billingNotePrefix.utf8Start, count: billingNotePrefix.utf8CodeUnitCount)
        guard bytes(start).contains(text: billingNotePrefix),
            let note = start.first(where: { body[$0...].starts(with: prefix) }),
            let end = body[note..<start.upperBound].firstIndex(where: {
                $0 == UInt8(ascii: "\"") || $0 == UInt8(ascii: "\\")
            })
        else { return instructions }
        return end..<instructions.upperBound
    }
}
