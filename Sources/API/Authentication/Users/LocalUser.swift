import APITypes
import Base
import Gossip
import OperatingSystem
import Trust

/// A person whom an operator has added to this node, in place of an identity provider. Rules treat them as the holder of a static token.
package struct LocalUser: Sendable, Equatable {
    /// Random, and part of the subject: a later person of the same name gets none of this one's files, usage or quotas.
    package let id: String
    package let name: String
    /// Seconds since 1970.
    package let createdAt: UInt64
    package let createdBy: String
    package let identity: UserIdentity
    /// Stands where keys and batches record the static token that created them. It is no secret, and opens nothing.
    package let token: SHA256Digest

    package static let maxNameBytes = 64

    init(id: String, name: String, createdAt: UInt64, createdBy: String) {
        self.id = id
        self.name = name
        self.createdAt = createdAt
        self.createdBy = createdBy
        identity = UserIdentity(staticToken: name, localUserID: id)
        token = SHA256Digest.of(identity.subject)
    }

    /// Tells people of one name apart, for an operator.
    package static func choices(among users: [LocalUser]) -> String {
        users.sorted { ($0.createdAt, $0.id) < ($1.createdAt, $1.id) }
            .map { "\($0.id) (added by \($0.createdBy) at \(Timestamp.text(seconds: $0.createdAt)))" }.joined(
                separator: " or ")
    }

    /// The name in the form in which it is stored: in lower case.
    ///
    /// - Throws: 400 if it has characters that would need quoting in rules, headers or folders, or could pass for another site's user.
    package static func name(from text: String) throws(APIError) -> String {
        let name = text.lowercased()
        func isLetterOrDigit(_ byte: UInt8) -> Bool {
            (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(byte) || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte)
        }
        let isPlain = name.utf8.allSatisfy { isLetterOrDigit($0) || "._-".utf8.contains($0) }
        guard isPlain, name.utf8.first.map(isLetterOrDigit) == true, name.utf8.count <= maxNameBytes else {
            throw .invalidParameter(
                "name",
                "\"\(text.prefix(maxNameBytes))\" is not a valid user name: use up to \(maxNameBytes) of a-z, 0-9 and . _ - "
                    + "inside, without spaces or accents, such as jose.garcia")
        }
        return name
    }
}

/// A secret by which a local user gets in, stored as its SHA-256.
package struct UserSecret: Sendable, Equatable {
    package enum Kind: String, Codable, CaseIterable, Sendable {
        /// The secret of a link, which is exchanged once for a login.
        case link
        /// The token that a browser keeps.
        case login
    }

    let digest: SHA256Digest
    package let kind: Kind
    let userID: String
    /// Seconds since 1970.
    package let expiresAt: UInt64
}
