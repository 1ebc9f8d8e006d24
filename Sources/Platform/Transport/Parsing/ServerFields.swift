/// The request fields and headers with which a client of vLLM, SGLang, llama.cpp, Ollama or a cluster's router could get around a node's rules.
///
/// They apply whatever the server is, because a node does not always know that. `docs/reference/server-fields.md` has the same table.
public enum ServerFields {
    enum Rule: Equatable {
        /// The server does not get the field. Its answer is the same without it.
        case removed
        /// The request is refused, because its answer would not be the one that was asked for. An empty value is only removed, and so is
        /// the JSON text `neutral`.
        case refused(reason: String, neutral: String? = nil)
        /// The server reads further fields from this object, or from JSON in this string.
        case container
        /// A container from which the members in `steeringExtensions` are removed.
        case extensions
        /// The field may have content parts, like `messages`.
        case parts
        /// The field may be a URL that the server fetches. In a form, it may also name a file.
        case address
        /// The field is media itself, or a URL that the server fetches.
        case media
    }

    private static let groups: [(rule: Rule, names: [String])] = [
        (
            .refused(reason: "chooses weights at the server; omit it, and ask for an adapter by its model name"),
            ["lora", "lora_path", "upscaling_model_path"]
        ),
        (
            .refused(reason: "makes the server run the client's code; omit it"),
            ["chat_template", "custom_logit_processor"]
        ),
        (
            .refused(reason: "makes the server connect to another machine; omit it"),
            ["bootstrap_host", "ec_transfer_params", "kv_transfer_params", "metadata_upload", "supernode_peer"]
        ),
        (.refused(reason: "makes the server write a file; omit it"), ["perf_dump_path"]),
        (
            .refused(reason: "continues a session that the server shares between users; send the whole conversation"),
            ["session_params"]
        ),
        (.refused(reason: "replaces the prompt with one that the node has not seen; omit it"), ["token_data"]),
        (
            .refused(
                reason: "asks for a region, but a node does not know where a site is; omit it, and name sites in Mesh-Site",
                neutral: #""global""#),
            ["inference_geo"]
        ),
        (.extensions, ["nvext"]),
        // The place in the server's queue, and the slot or worker whose cache is overwritten.
        (.removed, ["priority", "id_slot", "data_parallel_rank", "routed_dp_rank", "disagg_prefill_dp_rank"]),
        // llama.cpp would search a cached prompt, which may be another user's, for pieces of this one.
        (.removed, ["n_cache_reuse"]),
        // Names that all users of a server share.
        (.removed, ["rid", "request_id", "session_id", "bootstrap_port", "bootstrap_room"]),
        // When the model fails, LiteLLM and OpenRouter would ask another, which the site may not offer.
        (
            .removed,
            ["fallbacks", "context_window_fallbacks", "content_policy_fallbacks", "router_settings_override", "models"]
        ),
        // A statement for the node.
        (.removed, ["native_tokens"]),
        // How the model is loaded, and whether the server profiles itself.
        (.removed, ["keep_alive", "options", "profile", "profile_all_stages"]),
        (
            .container,
            [
                "chat_template_kwargs", "custom_params", "diffusers_kwargs", "mm_processor_kwargs", "vllm_xargs",
                "extra_args", "extra_body", "extra_json", "extra_params",
            ]
        ),
        (
            .parts,
            ["query", "queries", "documents", "items", "text_1", "text_2", "data_1", "data_2", "previous_input_messages"]
        ),
        (.address, ["url", "url[]"]),
        (.media, ["image", "images", "mask", "ref_audio", "image_url", "audio_url", "video_url", "file_url"]),
    ]

    /// The members of Dynamo's `nvext` that pick a worker, reveal one, jump its queue or replace the node's salt.
    static let steeringExtensions: Set = [
        "agent_hints", "annotations", "backend_instance_id", "cache_salt", "decode_worker_id", "dp_rank", "extra_fields",
        "prefill_dp_rank", "prefill_worker_id", "request_timestamp_ms", "router", "routing_constraints",
    ]

    /// The rule of each top-level field that has one.
    static let rules = Dictionary(groups.flatMap { group in group.names.map { ($0, group.rule) } }) { first, _ in first }

    /// The names by kind of rule, for the function that works through a batch on a site's files. No node reads those.
    public static var namesByRule: [String: [String]] {
        let pairs = groups.compactMap { group -> (String, [String])? in
            switch group.rule {
            case .removed: ("removed", group.names)
            case .refused: ("refused", group.names)
            case .container, .extensions: ("containers", group.names)
            case .parts: ("parts", group.names + ["messages", "input"])
            case .address, .media: nil
            }
        }
        return Dictionary(pairs + [("signatures", base64Signatures)], uniquingKeysWith: +)
    }

    /// Every name in `rules` is shorter than this, in bytes.
    static let nameLimit = 32

    /// For each length, one bit for each name. It spares most other keys the lookup.
    private static let nameBits = (0..<nameLimit).map { length in
        rules.keys.map { Array($0.utf8) }.filter { $0.count == length }.reduce(0) { $0 | bit($1[0], $1[length - 1]) }
    }

    @inline(__always)
    private static func bit(_ first: UInt8, _ last: UInt8) -> UInt64 { 1 &<< UInt64(first &+ last) }

    /// False if a key in lower case and without escapes certainly has no rule.
    @inline(__always)
    static func mayHaveRule(_ walker: JSONWalker, _ key: Range<Int>) -> Bool {
        guard key.count < nameLimit else { return false }
        return nameBits[key.count] & bit(walker.pointer[key.lowerBound], walker.pointer[key.upperBound &- 1]) != 0
    }

    // MARK: Media

    /// What a value within a prompt is to a server.
    enum Place {
        /// Messages or content parts.
        case parts
        /// The `source` of a block in Anthropic's API.
        case source
        /// The address of an image, a sound or a video, or an object with one.
        case media
        /// Base64 or an ID, in whose place llama.cpp or LiteLLM also takes a URL.
        case inlineMedia
        /// Anything else, such as the arguments of a tool.
        case other

        func place(ofMember name: String) -> Place {
            switch (self, name) {
            case (.parts, "content"), (.parts, "output"), (.source, "content"): .parts
            case (.parts, "source"): .source
            case (.parts, "image"), (.parts, "video"), (.parts, "input_audio"), (.parts, "input_video"): .media
            case (.parts, "image_url"), (.parts, "audio_url"), (.parts, "video_url"): .media
            case (.source, "url"), (.media, "url"): .media
            case (.parts, "file"): .parts
            case (.media, "data"), (.parts, "file_data"), (.parts, "file_id"), (.parts, "audio"), (.parts, "images"):
                .inlineMedia
            case (.parts, "url"), (.parts, "file_url"), (.parts, "document_url"): .inlineMedia
            case (.inlineMedia, "url"), (.inlineMedia, "data"): .inlineMedia
            default: .other
            }
        }
    }

    /// False if `Place` certainly finds no media directly under this key, which has no escapes.
    @inline(__always)
    static func isMediaKey(_ walker: JSONWalker, _ key: Range<Int>) -> Bool {
        guard !key.isEmpty else { return false }
        let name = UnsafeRawBufferPointer(start: walker.pointer + key.lowerBound, count: key.count)
        // `role`, `content`, `type` and `text` end here.
        switch name[0] | 0x20 {
        case UInt8(ascii: "a"), UInt8(ascii: "d"), UInt8(ascii: "f"), UInt8(ascii: "i"), UInt8(ascii: "u"),
            UInt8(ascii: "v"):
            return name.count > 2 && isMediaName(name)
        default: return false
        }
    }

    @inline(never)
    private static func isMediaName(_ name: UnsafeRawBufferPointer) -> Bool {
        switch name.count {
        case 3: equalsFolded(name, "url")
        case 4: equalsFolded(name, "data")
        case 5: equalsFolded(name, "image") || equalsFolded(name, "video") || equalsFolded(name, "audio")
        case 6: equalsFolded(name, "images")
        case 11: equalsFolded(name, "input_audio") || equalsFolded(name, "input_video")
        default: beginsFolded(name, "file_") || equalsFolded(UnsafeRawBufferPointer(rebasing: name.suffix(4)), "_url")
        }
    }

    /// False if a string under this key is certainly neither a URL nor the name of a file. Only `Place` can tell that it is one.
    @inline(__always)
    static func mayBeAddress(_ walker: JSONWalker, key: Range<Int>, value: Range<Int>) -> Bool {
        guard isMediaKey(walker, key), !walker.isWord(value.prefix(5), "data:") else { return false }
        guard walker.isWord(key, "data") else { return true }
        // Base64 has none of these.
        return value.prefix(maxSchemeBytes).contains { ":\\ ".utf8.contains(walker.pointer[$0]) }
    }

    private static var maxSchemeBytes: Int { 16 }

    /// Whether a text begins with a scheme and `:/`, after any white space.
    static func isURL(_ text: some Collection<UInt8>) -> Bool {
        let start = text.drop { $0 <= UInt8(ascii: " ") }.prefix(maxSchemeBytes + 2)
        let scheme = start.prefix { ByteClass.isToken($0) }
        return !scheme.isEmpty && start.dropFirst(scheme.count).starts(with: ":/".utf8)
    }

    /// Whether any string in valid JSON is a URL. This is for values whose members only the server knows.
    static func containsURL(_ value: Range<Int>, in bytes: UnsafeRawBufferPointer) -> Bool {
        guard let pointer = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return false }
        var walker = JSONWalker(pointer: pointer, at: value.lowerBound, end: value.upperBound)
        while let quote = bytes[walker.at..<walker.end].firstIndex(of: UInt8(ascii: "\"")) {
            walker.at = quote
            let escapeBytes = walker.escapeBytes
            guard let string = try? walker.string() else { return true }
            let hasEscapes = walker.escapeBytes != escapeBytes
            if hasEscapes ? isURL(JSONScanner.text(bytes, in: string).utf8) : isURL(bytes[string]) { return true }
        }
        return false
    }

    /// Whether media, which names no file, is anything but the data itself. Servers are lenient about the form of a URL.
    static func isFetched(_ text: String) -> Bool {
        let start = text.utf8.drop { $0 <= UInt8(ascii: " ") }.prefix(maxSchemeBytes)
        return start.contains(UInt8(ascii: ":")) && !String(decoding: start, as: UTF8.self).lowercased().hasPrefix("data:")
    }

    /// The base64 with which files begin: JPEG, PNG, GIF, RIFF (WebP, WAV), BMP, MP3, FLAC, Ogg, MP4 and WebM.
    private static let base64Signatures = [
        "/9j/", "iVBOR", "R0lGOD", "UklGR", "Qk", "SUQz", "ZkxhQ", "T2dnU", "AAAA", "GkXf",
    ]

    @inline(never)
    private static func hasMediaScheme(_ address: some Sequence<UInt8>) -> Bool {
        address.starts(with: "data:".utf8) || address.starts(with: "https://".utf8) || address.starts(with: "http://".utf8)
    }

    /// Whether a server could open a file of its own for this text. SGLang takes any path, and like llama.cpp also base64 without `data:`.
    static func namesFile(_ text: String, at place: Place) -> Bool {
        let start = String(decoding: text.utf8.prefix(16), as: UTF8.self).lowercased().utf8
        if place == .inlineMedia { return start.starts(with: "file:".utf8) }
        guard place == .media, !hasMediaScheme(text.utf8) else { return false }
        // To SGLang, a scheme in upper case is the name of a directory.
        if hasMediaScheme(start) { return text.utf8.firstRange(of: "/..".utf8) != nil }
        if text.utf8.contains(where: { $0 == UInt8(ascii: ".") || $0 == UInt8(ascii: ":") }) { return true }
        return text.utf8.contains(UInt8(ascii: "/")) && !base64Signatures.contains { text.utf8.starts(with: $0.utf8) }
    }

    // MARK: Headers

    private static let removedHeaders: [StaticString] = [
        // vLLM, SGLang and llama.cpp.
        "x-vllm-priority", "x-session-id", "x-sgl-supernode-peer", "x-conversation-id",
        // Dynamo. Its tenant replaces the node's salt.
        "x-worker-instance-id", "x-prefill-instance-id", "x-dp-rank", "x-prefill-dp-rank", "x-tenant-id",
        // llm-d.
        "x-prefiller-host-port", "x-data-parallel-host-port",
    ]
    private static let removedHeaderPrefixes: [StaticString] = [
        "x-override-", "x-smg-", "x-dynamo-", "x-llm-d-", "x-gateway-destination-", "x-gateway-inference-",
        "x-gateway-model-",
    ]

    /// Whether a header sets a priority, a session, a worker or another machine's address at a server.
    public static func isRemoved(header name: UnsafeRawBufferPointer) -> Bool {
        guard beginsFolded(name, "x-") else { return false }
        return removedHeaders.contains { equalsFolded(name, $0) }
            || removedHeaderPrefixes.contains { beginsFolded(name, $0) }
    }
}
