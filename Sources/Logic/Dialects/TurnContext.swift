import Base

/// What the translation of an answer needs to know of the chat request that the server got.
struct TurnContext {
    /// The words in which the server may report a prompt that is too long.
    private(set) var overflowPhrases: [StaticString] = []
    private var outputLimit: Int?
    private var contextTokens: Int?
    var callIDs = CallIDs()

    init() {}

    init(_ server: ServerTraits, chat: WireValue, callIDs: CallIDs) {
        overflowPhrases = server.overflowPhrases
        outputLimit = chat["max_tokens"]?.integer
        contextTokens = server.contextTokens
        self.callIDs = callIDs
    }

    /// Whether an answer has used all the tokens that it could. Some servers report a call that was cut there as finished.
    func isAtLimit(input: Int, output: Int) -> Bool {
        output >= outputLimit ?? .max || output >= (contextTokens ?? .max) - input
    }
}

/// The IDs of a conversation's tool calls. Clients pair results with calls by these, but some servers number the calls of each turn anew.
struct CallIDs {
    /// These join `hashes` only if the answer has a call.
    private var added: [Int] = []
    private var hashes: Set<Int> = []

    mutating func add(_ id: WireValue?) { if let id = id?.encodedText { added.append(id.contentHash) } }

    /// Returns the server's ID for a new call, unless it is missing or in use.
    mutating func claim(_ id: String?) -> String? {
        hashes.formUnion(added)
        added = []
        guard let id, !id.isEmpty, hashes.insert(EncodedText(id).contentHash).inserted else { return nil }
        return id
    }
}
