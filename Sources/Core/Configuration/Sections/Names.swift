import Gossip

/// Syntax rules for names.
package enum Names {
    /// `[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?`
    package static func isLabel(_ text: String) -> Bool {
        let dash = UInt8(ascii: "-")
        let bytes = text.utf8
        return (1...63).contains(bytes.count) && bytes.first != dash && bytes.last != dash
            && bytes.allSatisfy { isDigit($0) || (UInt8(ascii: "a")...UInt8(ascii: "z")).contains($0) || $0 == dash }
    }

    /// A federation's name, or a domain: labels, with dots between them.
    package static func isFederation(_ text: String) -> Bool {
        (1...253).contains(text.utf8.count)
            && text.split(separator: ".", omittingEmptySubsequences: false).allSatisfy { isLabel(String($0)) }
    }

    /// Whether the text is a valid model name. Names appear in URLs, headers and HTML, and `@` is reserved for `model@site`.
    package static func isModel(_ text: String) -> Bool {
        text.utf8.allSatisfy { $0 > 0x20 && $0 < 0x7F && !"\"'`@,<>&\\".utf8.contains($0) }
    }

    /// Whether the text is visible ASCII, as allowed in a header value or a token.
    package static func isVisible(_ text: String) -> Bool { text.utf8.allSatisfy { $0 > 0x20 && $0 < 0x7F } }

    /// A UUID with its hyphens (RFC 9562 §4).
    package static func isUUID(_ text: String) -> Bool {
        text.utf8.count == 36
            && text.utf8.enumerated().allSatisfy { index, byte in
                [8, 13, 18, 23].contains(index)
                    ? byte == UInt8(ascii: "-") : JSON5Reader.hexadecimalDigit(UnicodeScalar(byte)) != nil
            }
    }

    package static func isDigit(_ byte: UInt8) -> Bool { (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte) }

    package static func isLetter(_ byte: UInt8) -> Bool {
        (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(byte | 0x20)
    }
}

/// The names of identity providers and their groups.
extension Names {
    /// Maximum length of an issuer's URL. It leaves room for a subject's digest in the 256 bytes of an identity.
    package static let maxIssuerBytes = 160

    package static func isIssuer(_ text: String) -> Bool {
        guard isVisible(text), UserIdentity.isOpenID(text), let address = WebAddress(text) else { return false }
        return (address.scheme == "https" || address.isLoopback) && !text.contains("#") && !text.contains("/.well-known/")
    }

    /// A Globus group's UUID, or `ISSUER#GROUP`.
    package static func isGroup(_ text: String) -> Bool {
        let parts = text.split(separator: "#", maxSplits: 1)
        return isUUID(text) || parts.count == 2 && isIssuer(String(parts[0])) && isPlain(text)
    }

    package static let groupForms = "a UUID of a Globus group, or ISSUER#GROUP such as https://cilogon.org#physics"

    /// Lowercases UUIDs. Other names are case-sensitive and stay unchanged.
    package static func normalized(_ text: String) -> String { isUUID(text) ? text.lowercased() : text }

    package static func isPlain(_ text: String) -> Bool {
        text.utf8.count <= AccessRule.maxEntryBytes && text.utf8.allSatisfy { $0 >= 32 && $0 != 127 }
    }
}

extension ConfigurationCursor {
    package func group() -> String {
        Names.normalized(string(length: 1...AccessRule.maxEntryBytes, allowed: Names.groupForms, where: Names.isGroup))
    }

    package func identityProvider() -> String {
        Names.normalized(
            string(
                length: 1...Names.maxIssuerBytes, allowed: "a UUID of a Globus identity provider, or an issuer's URL"
            ) {
                Names.isUUID($0) || Names.isIssuer($0)
            })
    }

    func assurance() -> String {
        string(length: 1...AccessRule.maxEntryBytes, allowed: "a URL such as https://refeds.org/assurance/IAP/medium") {
            $0.hasPrefix("https://") && Names.isVisible($0)
        }
    }
}
