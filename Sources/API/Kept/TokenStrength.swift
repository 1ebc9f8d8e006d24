import Trust

/// Whether a token was drawn at random, as far as its form tells: such a one is never found by trying.
public enum TokenStrength {
    /// 128 bits in hexadecimal digits.
    private static let hexadecimalLength = 32
    /// 256 bits in base64. Fewer would do, but sentences of that length exist, and a sentence of this one nobody guesses either.
    private static let base64Length = 43
    /// Characters that stand twice in a row of that length are a pattern, not chance.
    private static let pattern = 6

    /// A new static token that `isRandom` recognises.
    public static func draw() -> String {
        while true {
            let token = Random.token()
            if isRandom(Array(token.utf8)) { return token }
        }
    }

    /// True for `openssl rand -hex 16`, `openssl rand -base64 32` and a UUID; but for one in some hundred, which is
    /// taken for a chosen one. That costs little.
    static func isRandom(_ token: [UInt8]) -> Bool {
        let kinds = token.map(Kind.init)
        let changes = zip(kinds, kinds.dropFirst()).count { $0 != $1 }
        let isHexadecimal = token.allSatisfy { byte in
            (48...57).contains(byte) || (97...102).contains(byte | 0x20) || byte == UInt8(ascii: "-")
        }
        // Words and years have long runs of one kind. By chance every second pair differs in hexadecimal digits, and three of five in base64.
        if isHexadecimal {
            guard token.count >= hexadecimalLength, changes * 4 >= token.count else { return false }
        } else {
            guard token.count >= base64Length, Set(kinds).isSuperset(of: [.digit, .lower, .upper]),
                changes * 5 >= token.count * 2
            else { return false }
        }
        return !repeats(token) && !counts(token)
    }

    private enum Kind {
        case digit, lower, upper, other

        init(_ byte: UInt8) {
            switch byte {
            case 48...57: self = .digit
            case 65...90: self = .upper
            case 97...122: self = .lower
            default: self = .other
            }
        }
    }

    private static func repeats(_ token: [UInt8]) -> Bool {
        var seen: Set<ArraySlice<UInt8>> = []
        return token.indices.dropLast(pattern - 1).contains { !seen.insert(token[$0..<$0 + pattern]).inserted }
    }

    /// `0123456789abcdef` and the like: each character follows on the one before.
    private static func counts(_ token: [UInt8]) -> Bool {
        let steps = zip(token, token.dropFirst()).count { $1 == $0 &+ 1 || $0 == $1 &+ 1 || $0 == $1 }
        return steps * 2 > token.count
    }
}
