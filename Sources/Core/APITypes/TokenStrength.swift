import Trust

/// Judges from its form whether a token is random, and so cannot be guessed.
package enum TokenStrength {
    /// 128 bits in hexadecimal digits.
    private static let minHexadecimalLength = 32
    /// 256 bits in base64. Fewer would do, but passphrases can be that long, and one of this length is unguessable anyway.
    private static let minBase64Length = 43
    /// A repeated run of this many characters is a pattern, not chance.
    private static let patternLength = 6

    /// A new static token that `isRandom` recognises.
    package static func draw() -> String {
        while true {
            let token = Random.token()
            if isRandom(Array(token.utf8)) { return token }
        }
    }

    /// True for `openssl rand -hex 16`, `openssl rand -base64 32` and UUIDs. One in a few hundred is mistaken for a chosen token, which costs
    /// little.
    package static func isRandom(_ token: [UInt8]) -> Bool {
        let kinds = token.map(CharacterClass.init)
        let changes = zip(kinds, kinds.dropFirst()).count { $0 != $1 }
        let isHexadecimal = token.allSatisfy { byte in
            (48...57).contains(byte) || (97...102).contains(byte | 0x20) || byte == UInt8(ascii: "-")
        }
        // Words and years have long runs of one character class. In random tokens, half of the adjacent pairs differ in class for hexadecimal,
        // and three in five for base64.
        if isHexadecimal {
            guard token.count >= minHexadecimalLength, changes * 4 >= token.count else { return false }
        } else {
            guard token.count >= minBase64Length, Set(kinds).isSuperset(of: [.digit, .lower, .upper]),
                changes * 5 >= token.count * 2
            else { return false }
        }
        return !hasRepeatedRun(token) && !isSequence(token)
    }

    private enum CharacterClass {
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

    private static func hasRepeatedRun(_ token: [UInt8]) -> Bool {
        var seen: Set<ArraySlice<UInt8>> = []
        return token.indices.dropLast(patternLength - 1).contains { !seen.insert(token[$0..<$0 + patternLength]).inserted }
    }

    /// Whether the token is mostly a sequence such as `0123456789abcdef`.
    private static func isSequence(_ token: [UInt8]) -> Bool {
        let steps = zip(token, token.dropFirst()).count { $1 == $0 &+ 1 || $0 == $1 &+ 1 || $0 == $1 }
        return steps * 2 > token.count
    }
}
