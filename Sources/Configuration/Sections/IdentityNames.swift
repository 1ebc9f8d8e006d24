import Gossip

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
        text.utf8.count <= AccessRule.entryBytesAllowed && text.utf8.allSatisfy { $0 >= 32 && $0 != 127 }
    }
}

extension ConfigurationCursor {
    package func group() -> String {
        Names.normalized(string(length: 1...AccessRule.entryBytesAllowed, allowed: Names.groupForms, where: Names.isGroup))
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
        string(length: 1...AccessRule.entryBytesAllowed, allowed: "a URL such as https://refeds.org/assurance/IAP/medium") {
            $0.hasPrefix("https://") && Names.isVisible($0)
        }
    }
}
