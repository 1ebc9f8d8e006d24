/// The members of a response from which its reader could tell how much of the prompt a server had cached.
public enum CacheEvidence {
    private static let members: [StaticString] = [
        // llama.cpp.
        "timings", "tokens_cached", "prompt_progress", "__verbose",
        // Ollama and LM Studio.
        "prompt_eval_count", "prompt_eval_duration", "total_duration", "stats",
        // vLLM, SGLang and Dynamo, behind a router that the node does not know.
        "metrics", "sglext", "nvext",
        // Groq, Cerebras and Fireworks.
        "x_groq", "time_info", "perf_metrics",
    ]

    /// For each first byte of a name, one bit for each length. It spares most other keys the comparisons.
    private static let lengthBits = members.reduce(into: InlineArray<32, UInt32>(repeating: 0)) { bits, name in
        bits[Int(name.utf8Start[0] & 31)] |= 1 << UInt32(name.utf8CodeUnitCount)
    }

    /// Whether a member of the response itself is such evidence.
    @inline(__always)
    public static func isMember(_ name: UnsafeRawBufferPointer) -> Bool {
        guard name.count > 0, name.count < 32, lengthBits[Int(name[0] & 31)] & (1 &<< UInt32(name.count)) != 0 else {
            return false
        }
        return members.contains {
            name.elementsEqual(UnsafeRawBufferPointer(start: $0.utf8Start, count: $0.utf8CodeUnitCount))
        }
    }

    /// Whether a header is. LiteLLM's have prices, times and cache keys.
    @inline(__always)
    public static func isHeader(_ name: UnsafeRawBufferPointer) -> Bool { beginsFolded(name, "x-litellm-") }

    /// Whether a member of `usage` is. Services have many names for these counts, and for the price and the times that follow from them.
    public static func isUsageMember(_ name: String) -> Bool {
        ["cach", "cost", "time", "duration", "latency", "per_s"].contains { name.utf8.firstRange(of: $0.utf8) != nil }
    }

    /// False if events with generated text certainly have neither `usage` nor `timings`. Both have a `g` as their last letter but one.
    @inline(__always)
    public static func mayBeIn(textEvents events: UnsafeRawBufferPointer) -> Bool {
        var start = 0
        while let at = events.offset(of: UInt8(ascii: "g"), in: start..<events.count) {
            if at &+ 2 < events.count, events[at &+ 2] == UInt8(ascii: "\"") { return true }
            start = at &+ 1
        }
        return false
    }
}
