import Base

/// Pseudo-random words derived from the prompt: the same prompt gives the same text on every server and machine.
struct SyntheticText {
    /// The first token of every text. It tells someone who sees only the text that no model wrote it.
    static let label = "[simulated]"

    let promptHash: UInt64

    /// One token of one choice, with the space before it.
    func token(_ index: Int, choice: Int) -> String {
        guard index > 0 else { return Self.label }
        let drawn = Hash.mix(promptHash &+ UInt64(choice) &* 0xd1b5_4a32_d192_ed03 &+ UInt64(index) &* 0x9e37_79b9_7f4a_7c15)
        return " " + Self.words[Int(drawn % UInt64(Self.words.count))]
    }

    /// A position in the generated text.
    struct Position {
        /// Number of tokens written, including a final partial one.
        var tokens = 0
        /// The unwritten remainder of the partial token.
        var rest: String?
    }

    /// The position after `prefix` in the first choice's text; nil if the text does not start with it.
    func position(after prefix: String) -> Position? {
        var remaining = prefix.utf8[...]
        var position = Position()
        while !remaining.isEmpty {
            let token = token(position.tokens, choice: 0).utf8
            position.tokens += 1
            guard remaining.starts(with: token) else {
                guard token.starts(with: remaining) else { return nil }
                position.rest = String(token.dropFirst(remaining.count))
                return position
            }
            remaining = remaining.dropFirst(token.count)
        }
        return position
    }

    /// One token of one choice, counted from the position `position`.
    func token(_ index: Int, choice: Int, after position: Position) -> String {
        guard let rest = position.rest else { return token(position.tokens + index, choice: choice) }
        return index == 0 ? rest : token(position.tokens + index - 1, choice: choice)
    }

    func text(tokens: Int, choice: Int, after position: Position = Position()) -> String {
        var text = ""
        for index in 0..<tokens { text += token(index, choice: choice, after: position) }
        return text
    }

    /// The vocabulary. No word needs escaping in JSON.
    static let words = [
        "a", "after", "also", "and", "answer", "at", "away", "beam", "before", "between", "blue", "bridge", "bright", "by",
        "calm",
        "clear", "cloud", "cold", "counts", "crystal", "deep", "each", "early", "energy", "every", "far", "field", "finds",
        "first",
        "for", "from", "garden", "gives", "glass", "gold", "green", "grows", "here", "high", "holds", "in", "into", "is",
        "it", "knows",
        "lake", "last", "leaves", "light", "long", "many", "measure", "meets", "moon", "more", "mountain", "moves", "near",
        "never",
        "night", "of", "often", "on", "one", "open", "over", "paper", "path", "plain", "pulse", "quiet", "rain", "red",
        "river", "road",
        "runs", "sample", "sea", "sees", "shows", "silver", "small", "so", "soft", "some", "spring", "star", "stays",
        "stone", "summer",
        "sun", "takes", "that", "the", "then", "there", "through", "time", "to", "tree", "turns", "under", "until", "wave",
        "while",
        "white", "wide", "wind", "window", "winter", "with", "world", "year",
    ]
}

/// Synthetic unit vectors, derived deterministically from the input.
enum Embedding {
    static let dimensionRange = 8...64
    static let defaultDimensions = 32

    static func vector(inputHash: UInt64, dimensions: Int) -> [Float] {
        precondition(dimensionRange.contains(dimensions), "a synthetic vector has 8 to 64 dimensions")
        var generator = SplitMix64(seed: inputHash)
        let raw = (0..<dimensions).map { _ in generator.unit() * 2 - 1 }
        let length = raw.reduce(0) { $0 + $1 * $1 }.squareRoot()
        guard length > 0 else { return [1] + Array(repeating: 0, count: dimensions - 1) }
        return raw.map { Float($0 / length) }
    }

    /// Formats the vector as a JSON array.
    static func array(_ vector: [Float]) -> String { "[" + vector.map { "\($0)" }.joined(separator: ",") + "]" }

    /// Formats the vector for OpenAI's `encoding_format` `base64`: little-endian 32-bit floats as a quoted Base64 string (RFC 4648 §4).
    static func base64(_ vector: [Float]) -> String {
        let bytes = vector.flatMap { number in (0..<4).map { UInt8(truncatingIfNeeded: number.bitPattern >> ($0 * 8)) } }
        return "\"\(Base64.encode(bytes))\""
    }
}

/// Small hash functions that give the same result on every machine. They are not collision-resistant.
enum Hash {
    /// FNV-1a, 64 bits (Fowler, Noll, Vo).
    static func of(_ bytes: UnsafeRawBufferPointer) -> UInt64 {
        var hash: UInt64 = 0xcbf2_9ce4_8422_2325
        for byte in bytes { hash = (hash ^ UInt64(byte)) &* 0x0000_0100_0000_01b3 }
        return mix(hash)
    }

    /// The splitmix64 finalizer (Steele, Lea, Flood 2014): every input bit affects every output bit.
    static func mix(_ value: UInt64) -> UInt64 {
        var mixed = value
        mixed = (mixed ^ mixed >> 30) &* 0xbf58_476d_1ce4_e5b9
        mixed = (mixed ^ mixed >> 27) &* 0x94d0_49bb_1331_11eb
        return mixed ^ mixed >> 31
    }
}

/// The splitmix64 seeded random number generator.
struct SplitMix64: RandomNumberGenerator {
    private var state: UInt64

    init(seed: UInt64) { state = seed }

    mutating func next() -> UInt64 {
        state &+= 0x9e37_79b9_7f4a_7c15
        return Hash.mix(state)
    }

    /// Uniform in 0 ..< 1.
    mutating func unit() -> Double { Double(next() >> 11) * 0x1p-53 }
}
