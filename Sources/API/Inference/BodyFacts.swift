import APITypes
import Base
import Dialects
import LocalModels
import Transport

/// What routing needs to know of a valid request body. Finding it takes a time that grows with the body, and may happen on any thread.
struct BodyFacts {
    let scan: InferenceBody
    /// Nil unless the route may be translated.
    let outlined: OutlinedBody?
    /// The model's name inside its quotes.
    let model: Range<Int>
    /// Estimated tokens of the longest prompt, after truncation. Each prompt gets a context of its own.
    let longestPromptTokens: Int
    let hasToolImagesOnly: Bool

    /// - Parameter known: what an earlier scan of these bytes has found.
    @inline(__always)
    init(
        _ bytes: UnsafeRawBufferPointer, _ route: InferenceRoute, known: OutlinedBody? = nil,
        contentTypes: @autoclosure () -> [String], memory: @autoclosure () -> MemoryAccount?
    ) throws(APIError) {
        let outlined = route.isTranslated ? try Self.outline(bytes, route, known: known, memory()) : nil
        self.outlined = outlined
        do throws(JSONSyntaxError) {
            scan = if let outlined { try outlined.scan.get() } else { try route.scan(bytes, contentTypes: contentTypes()) }
        } catch { throw APIError(error) }
        guard let model = scan.model, !model.isEmpty else {
            throw APIError(400, code: "missing_model", parameter: "model", "the request does not specify a \"model\"")
        }
        self.model = model
        do throws(UnmetRequirement) { try route.check(scan) } catch { throw APIError(error) }
        if route == .embeddings, scan.kind(of: .input) == .array { try TokenInput.check(bytes) }
        var prompt = route.acceptsLists ? scan.longestPromptTokens(bytes) : scan.estimatedPromptTokens
        // Only the server knows how much of the tool schemas its chat template includes.
        if scan.hasTools, let messages = scan.prompt { prompt = min(prompt, messages.count / 4) }
        longestPromptTokens = min(prompt, scan.truncatedPromptTokens ?? .max)
        hasToolImagesOnly = scan.hasImages && outlined?.outline?.withRoot(of: bytes, route.hasToolImagesOnly) == true
    }

    @inline(never)
    private static func outline(
        _ bytes: UnsafeRawBufferPointer, _ route: InferenceRoute, known: OutlinedBody?, _ memory: MemoryAccount?
    ) throws(APIError) -> OutlinedBody {
        if let known { return known }
        let outlined = try APIError.ifShort { () throws(MemoryShortage) in try OutlinedBody(bytes, charging: memory) }
        guard route != .responses else { return outlined }
        try outlined.outline?.withRoot(of: bytes) { (request) throws(APIError) in try checkMessages(request, route) }
        return outlined
    }

    private static func checkMessages(_ request: JSONSlice, _ route: InferenceRoute) throws(APIError) {
        // This comes first, because a request that continues a thread or a turn may lack required fields.
        do throws(TranslationError) { try UnsupportedFields.check(request, .message) } catch { throw APIError(error) }
        do throws(MessagesValidationError) {
            try MessagesValidationError.check(request, requiresMaxTokens: route == .messages)
        } catch {
            throw APIError(400, code: "invalid_request", parameter: error.place, "\(error.place): \(error.reason)")
        }
    }
}

extension InferenceRoute {
    /// Whether the input may be a list in which each text is a separate prompt.
    fileprivate var acceptsLists: Bool {
        switch self {
        case .embeddings, .completions, .rerank, .score, .classify, .pooling: true
        default: false
        }
    }
}

extension InferenceBody {
    /// Estimated tokens of the longest prompt in a list of texts or of token lists.
    fileprivate func longestPromptTokens(_ bytes: UnsafeRawBufferPointer) -> Int {
        guard let prompt, bytes[prompt.lowerBound] == UInt8(ascii: "[") else { return estimatedPromptTokens }
        var numbers = 0
        var longest = 0
        try? JSONScanner.array(bytes, in: prompt) { (range, kind) throws(JSONSyntaxError) in
            if kind == .number { numbers += 1 } else { longest = max(longest, JSONScanner.decodedCount(bytes, in: range)) }
        }
        return max(numbers, longest / 4, 1)
    }
}
