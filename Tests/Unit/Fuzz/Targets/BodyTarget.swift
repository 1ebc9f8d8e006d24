import Base
import Transport

/// Scans the input as a request's body. The router must see what a server sees, which parses the whole JSON.
enum BodyTarget {
    static func run(_ input: [UInt8]) throws {
        try input.withExactCopy { bytes in
            let members = JSONMembers(bytes, ["model", "user"])
            let body: InferenceBody
            do throws(JSONSyntaxError) {
                body = try InferenceBody.scan(bytes)
            } catch {
                return try check(members == nil || error.field != nil, "valid JSON is refused only for a field")
            }
            let root = try require(try? WireJSON.parse(input, limits: .unlimited), "an accepted body is JSON")
            try checkFields(body, bytes, root)
            try checkParameters(body, bytes, root)
            try checkRemovals(body, bytes, root)
            try checkEdits(try require(members, "an accepted body has members"), root)
        }
    }

    private static func checkFields(_ body: InferenceBody, _ bytes: UnsafeRawBufferPointer, _ root: WireValue) throws {
        for (range, name) in [(body.model, "model"), (body.user, "user"), (body.promptCacheKey, "prompt_cache_key")] {
            try check(range.map { JSONScanner.text(bytes, in: $0) }, equals: root[name]?.text, "`\(name)` is the server's")
        }
        let prompt = root.pairs?.last { ["prompt", "messages", "input"].contains($0.name) }?.value
        for (range, value) in [(body.prompt, prompt), (body.cacheFields.salt, root["cache_salt"])] {
            let found = range.flatMap { try? WireJSON.parse(Array(bytes[$0]), limits: .unlimited) }
            try check(found, equals: value, "a range holds the whole value")
        }
        try check(body.stream, equals: root["stream"]?.truth ?? false, "`stream` is the server's")
        let includeUsage = root["stream_options"]?["include_usage"]
        try check(body.includeUsage, equals: includeUsage?.truth ?? false, "`include_usage` is the server's")
        try check(body.includeUsageValue != nil, equals: includeUsage != nil, "`include_usage` is found")
        let limits = ["max_tokens", "max_completion_tokens", "max_output_tokens"].compactMap { root[$0]?.integer }
        try check(body.maxTokens, equals: limits.filter { $0 != -1 }.max(), "the token limit is the server's")
        try check(body.choices, equals: root["n"]?.integer ?? 1, "`n` is the server's")
        let hasTools = ["tools", "functions"].contains { root[$0]?.items?.isEmpty == false }
        try check(body.hasTools, equals: hasTools, "tools are found")
        try check(body.estimatedPromptTokens <= max(1, bytes.count), "a prompt has no more tokens than bytes")
    }

    private static func checkParameters(_ body: InferenceBody, _ bytes: UnsafeRawBufferPointer, _ root: WireValue) throws {
        for ranges in [body.parameters, .unknown] {
            var json = ByteBuffer()
            // They have a size limit.
            guard ranges.append(from: bytes, prompt: body.prompt, to: &json) else { continue }
            let found = try? WireJSON.parse(json.readable, limits: .unlimited)
            try check(found, equals: root.without(InferenceBody.nonParameterKeys), "the parameters are all other members")
        }
    }

    private static func checkRemovals(_ body: InferenceBody, _ bytes: UnsafeRawBufferPointer, _ root: WireValue) throws {
        guard body.model != nil else { return }
        let cut = body.removals.applied(in: bytes)
        let rest = try require(try? WireJSON.parse(cut, limits: .unlimited), "JSON is left")
        try check(rest.pairs?.count, equals: (root.pairs?.count ?? 0) - body.removals.count, "each cut is one member")
        try check(rest["priority"] == nil && rest["lora_path"] == nil, "no server gets a priority or an adapter")
    }

    private static func checkEdits(_ members: JSONMembers, _ root: WireValue) throws {
        func edited(by splice: BodySplice?) -> WireValue? {
            try? WireJSON.parse((splice.map { [$0] } ?? []).applied(in: members.bytes), limits: .unlimited)
        }
        let renamed = edited(by: members.setting("model", to: #""other""#.utf8))
        try check(renamed, equals: root.with("model", .string("other")), "setting a member changes nothing else")
        try check(edited(by: members.removing("user")), equals: root.without(["user"]), "removing changes nothing else")
    }
}
