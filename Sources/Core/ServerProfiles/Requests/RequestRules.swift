import Base
import Dialects
import Gossip
import Transport

/// What a kind of server reads in a request beyond OpenAI's API. It also holds behind a Globus task, and at another node.
package struct RequestRules: Sendable {
    /// How it continues an assistant's text; nil if it is not known to.
    package var prefixStyle: PrefixStyle?
    /// Where it reads earlier thoughts; nil if it is not known to.
    package var thoughtField: Thought.Field?
    /// Whether it keeps cached prompts apart by `cache_salt`.
    package var takesSalt = false
    /// The first version that does so.
    package var saltSince: [Int] = []
    /// The first version that does so on its Messages route too.
    package var saltInMessagesSince: [Int]?
    /// Whether it reads a prompt anew if `cache_prompt` is false.
    package var hasCacheSwitch = false
    /// Whether it can report its usage in every chunk of a stream.
    package var countsInEveryChunk = false
    /// Whether it moves its fingerprint to a stream's usage event.
    package var movesFingerprint = false
}

extension Variant {
    package var requestRules: RequestRules { ServerKinds.named(engine.value)?.requestRules ?? RequestRules() }
}

/// The precautions for a server that would misread some requests, and answer them all the same.
package protocol RequestGuard: Sendable {
    /// Where the server would run a model now.
    func location(of model: String, at server: any ServerClient) async throws(TransportError) -> ModelLocation
    /// The smallest output limit that it obeys.
    var minOutputTokens: Int { get }
    /// Texts of which a body has one if `edited` would change it.
    var editedFields: [StaticString] { get }
    /// A chat or a completion in the form that the server obeys; nil if it has that form.
    func edited(_ request: WireValue, abilities: Abilities) -> WireValue?
    /// A request that shows whether the server would shorten this one's prompt; nil if that has no prompt.
    func lengthCheck(of request: WireValue, path: String, model: String) -> ServerRequest?
    func promptLength(by responseToLengthCheck: BufferedHTTPResponse) -> PromptLength
    /// Whether a request needs the whole response to its check. Otherwise only a refusal counts.
    var requiresLengthCheck: Bool { get }
}

extension RequestGuard {
    package var requiresLengthCheck: Bool { false }
}

/// What a server has said of a prompt.
package enum PromptLength: Sendable {
    case fits, tooLong
    /// It has refused the check in unknown words, which may mean that the prompt is too long.
    case unknown
    /// It has counted the tokens of the longest prompt.
    case tokens(Int)
    /// It has failed to make the check.
    case unanswered
}
