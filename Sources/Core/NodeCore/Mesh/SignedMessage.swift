import Base
import Foundation
import Gossip
import OperatingSystem
import Routing
import Storage
import Trust

/// A signed message between two nodes: a signed statement on the first line, followed by JSON content. The statement includes the content's
/// digest.
package struct SignedMessage: Sendable {
    /// The `typ` of the signature's header, so that a statement of one kind cannot pass for another.
    package enum Kind: String {
        /// Usage records. These statements are stored as proof of what a site said it used or served.
        case accounts = "meshnode-accounts+jws"
        /// Leases on a node's share of a quota.
        case leases = "meshnode-leases+jws"
    }

    /// The signed payload.
    package struct Statement: Codable, Sendable, Equatable {
        package var federation: String
        package var from: String
        var to: String
        /// Milliseconds since 1970.
        package var at: UInt64
        /// SHA-256 of the content, in hexadecimal.
        package var sha256: String
        /// Totals of the rows. Present only in `accounts` messages.
        package var requests: Int?
        package var inputTokens: Int?
        package var outputTokens: Int?
        package var cachedTokens: Int?
    }

    package static let statementBytes = 4096
    static let newline = UInt8(ascii: "\n")

    /// The sender, the recipient and their federation.
    package struct Sides: Sendable {
        package var federation: String
        package var from: NodeID
        var to: NodeID

        package init(federation: String, from: NodeID, to: NodeID) {
            self.federation = federation
            self.from = from
            self.to = to
        }
    }

    package let statement: Statement
    package let token: String
    package let content: [UInt8]

    package static func seal(
        _ content: [UInt8], _ kind: Kind, of rows: [AccountRow] = [], _ sides: Sides, by key: IdentityKey, now: UInt64
    ) throws(TrustError) -> [UInt8] {
        var statement = Statement(
            federation: sides.federation, from: "\(sides.from)", to: "\(sides.to)", at: now,
            sha256: Digest.hex(Digest.sha256(content)))
        if kind == .accounts {
            statement.requests = rows.reduce(0) { $0 + $1.requests }
            statement.inputTokens = rows.reduce(0) { $0 + $1.inputTokens }
            statement.outputTokens = rows.reduce(0) { $0 + $1.outputTokens }
            statement.cachedTokens = rows.reduce(0) { $0 + $1.cachedTokens }
        }
        let token = try JWS.sign(payload: encode(statement), type: kind.rawValue, key: key.key, keyID: key.keyID)
        return token + [newline] + content
    }

    /// Parses and verifies a message from `sides.from`.
    ///
    /// - Parameter certificate: returns a node's currently valid certificate with the given thumbprint.
    package init(
        _ bytes: [UInt8], _ kind: Kind, _ sides: Sides, certificate: (NodeID, String) -> Certificate?
    ) throws(TrustError) {
        let line = bytes.prefix(Self.statementBytes).prefix { $0 != Self.newline }
        let parsed = try JWS.parse(Array(line), maxBytes: Self.statementBytes)
        guard parsed.type == kind.rawValue, let keyID = parsed.keyID, let certificate = certificate(sides.from, keyID) else {
            throw TrustError(.badSignature, "the message is not a valid \(kind) statement from \(sides.from)")
        }
        try JWS.verify(parsed, certificate: certificate)
        content = Array(bytes.dropFirst(line.count + 1))
        guard let statement = JSONCoding.decode(Statement.self, parsed.payload), statement.federation == sides.federation,
            statement.from == "\(sides.from)", statement.to == "\(sides.to)",
            statement.sha256 == Digest.hex(Digest.sha256(content))
        else { throw TrustError(.badSignature, "a statement by \(sides.from) does not match the message") }
        self.statement = statement
        token = String(decoding: line, as: UTF8.self)
    }

    private static func encode(_ value: some Encodable) throws(TrustError) -> [UInt8] {
        guard let bytes = JSONCoding.encode(value) else {
            throw TrustError(.malformedEncoding, "cannot encode the message as JSON")
        }
        return bytes
    }

}
