import Base

/// Decides whether a request may reuse the cache of a server that has no salt, but only a switch: llama.cpp's `cache_prompt`.
///
/// With the switch on, the server skips the longest beginning that it has from anyone. So the switch is off, unless the request continues a
/// conversation that the same owner has had read there. A first message is always read whole, whatever others have sent.
///
/// Two conversations can also begin alike, with a greeting or an application's examples, and what follows is still private. So the switch is
/// also off for the turn after an exchange that two owners have sent. That shows only to someone who has both the question and its answer.
///
/// What this node has not seen is never reused, so a restart or another replica costs one reading of the prompt.
final class OwnPrompts: Sendable {
    private struct State {
        var read = RecentHashes<Void>()
        var exchanges = RecentHashes<Senders>()
    }

    private enum Senders: Equatable {
        case one(owner: Int)
        case several
    }

    private let state = Locked(State())

    /// Notes that a prompt is sent, and returns whether the server may reuse its cache for it.
    func willSend(_ prompt: PromptMarks) -> Bool {
        state.withLock { state in
            var mayReuse = false
            for turn in prompt.turns {
                let sender = Senders.one(owner: prompt.owner)
                let isOnlySender = state.exchanges[turn.exchange].map { $0 == sender } ?? true
                state.exchanges.set(isOnlySender ? sender : .several, for: turn.exchange)
                // The last turn that was read decides.
                if state.read[turn.question] != nil { mayReuse = isOnlySender }
            }
            return mayReuse || state.read[prompt.whole] != nil
        }
    }

    /// Notes that the server has read a prompt. One that was refused or cancelled before that must not count.
    func didRead(_ prompt: PromptMarks) {
        state.withLock { state in
            for turn in prompt.turns { state.read.set((), for: turn.question) }
            state.read.set((), for: prompt.whole)
        }
    }
}

/// A prompt on its way to a server.
final class SentPrompt {
    private var marks: PromptMarks?
    private let prompts: OwnPrompts

    init(_ marks: PromptMarks, in prompts: OwnPrompts) { (self.marks, self.prompts) = (marks, prompts) }

    func wasRead() { if let marks = marks.take() { prompts.didRead(marks) } }
}

/// The hashes of the places at which a prompt can continue an earlier one.
struct PromptMarks {
    struct Turn {
        /// All before one of the model's answers, byte for byte, with the owner and the server.
        let question: Int
        /// The text up to the end of that answer, whoever sends it to any server, and however it is encoded.
        let exchange: Int
    }

    /// A conversation that nobody shares up to this turn is not shared later either.
    static let maxTurns = 64
    /// The fields that have no effect on the prompt's tokens. With any other, an owner could make an earlier prompt only seem to be the same.
    private static let neutralFields: Set = [
        "model", "stream", "stream_options", "max_tokens", "max_completion_tokens", "n_predict", "temperature", "top_p",
        "top_k", "min_p", "seed", "stop", "presence_penalty", "frequency_penalty", "logprobs", "top_logprobs", "user",
        "metadata", "request_id", "cache_prompt",
    ]

    let owner: Int
    let turns: [Turn]
    /// Like `Turn.question`, for the whole prompt.
    let whole: Int

    /// - Parameters:
    ///   - request: a chat or a completion that lies in `body`.
    ///   - place: the server and its model.
    init(_ request: JSONSlice, in body: UnsafeRawBufferPointer, owner: String, place: some Hashable) {
        var exact = Hasher()
        var text = Hasher()
        func addExactly(_ range: Range<Int>) {
            exact.combine(range.count)
            exact.combine(bytes: UnsafeRawBufferPointer(rebasing: body[range]))
        }
        exact.combine(owner)
        exact.combine(place)
        // A completion ignores messages.
        let messages = request["prompt"] == nil ? request["messages"].flatMap { $0.isArray ? $0 : nil } : nil
        for member in request where member.range != messages?.range {
            guard let name = member.nameRange, !Self.neutralFields.contains(String(decoding: body[name], as: UTF8.self))
            else { continue }
            addExactly(name.lowerBound..<member.range.upperBound)
        }
        var turns: [Turn] = []
        var hasQuestion = false
        for message in messages.map(Array.init) ?? [] {
            if turns.count < Self.maxTurns {
                Self.addText(of: message.value, to: &text)
                if hasQuestion, message["role"]?.isString("assistant") == true {
                    turns.append(Turn(question: exact.finalize(), exchange: text.finalize()))
                }
            }
            if message["role"]?.isString("user") == true { hasQuestion = true }
            addExactly(message.range)
        }
        self.owner = owner.hashValue
        self.turns = turns
        whole = exact.finalize()
    }

    /// Leaves out white space, since templates trim it.
    private static func addText(of message: WireValue, to hasher: inout Hasher) {
        let content = message["content"]
        let parts = content?.items?.map { $0["text"] } ?? [content]
        let functions = (message["tool_calls"]?.items ?? []).compactMap { $0["function"] }
        for value in parts + functions.flatMap({ [$0["name"], $0["arguments"]] }) {
            let visible = (value?.text ?? "").utf8.filter { $0 > UInt8(ascii: " ") }
            visible.withUnsafeBytes { hasher.combine(bytes: $0) }
        }
    }
}

/// Values by hash, of which those that were set longest ago are forgotten.
private struct RecentHashes<Value> {
    private static var generationSize: Int { 32_768 }

    private var young: [Int: Value] = [:]
    private var old: [Int: Value] = [:]

    subscript(hash: Int) -> Value? { young[hash] ?? old[hash] }

    mutating func set(_ value: Value, for hash: Int) {
        if young.count >= Self.generationSize {
            old = young
            young = [:]
        }
        young[hash] = value
    }
}
