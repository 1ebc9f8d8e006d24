import Base
import Trust

/// A message between nodes of linked federations, in either direction: the sender's revocations that the receiver lacks, and what the sender
/// holds of the receiver's.
///
/// The statements are those that the federation's operator has signed. A site's admission goes with its revocation, which it ends. Roots never
/// cross a link.
package struct RevocationExchange: Codable, Sendable, Equatable {
    /// What a node holds of another federation's statements.
    package struct Holdings: Codable, Sendable, Equatable {
        /// The serial of each statement, by its subject.
        var serials: [String: UInt64] = [:]

        package init(of ledger: TrustLedger) {
            for held in ledger.held { serials[held.statement.subject] = held.statement.serial }
        }
    }

    package var have: Holdings
    package var tokens: [String]

    /// The path on the mesh port.
    package static let path: StaticString = "/meshnode/v1/revocations"
    package static let maxBytes = 4 << 20
    /// Each statement costs signature checks, so the rest goes in the next message.
    static let maxTokens = 32
    static let maxTokenBytes = 32 << 10

    /// - Parameters:
    ///   - own: the ledger of the sender's federation.
    ///   - linked: the sender's ledger of the receiver's federation.
    ///   - receiver: what the receiver last said that it holds. If that is unknown, no statement is sent.
    package init(own: TrustLedger, linked: TrustLedger, receiver: Holdings?) {
        have = Holdings(of: linked)
        tokens = receiver.map { Self.statements(of: own, lackedBy: $0) } ?? []
    }

    /// Nil if the bytes are no such message, or exceed the limits.
    package init?(_ bytes: [UInt8]) {
        guard bytes.count <= Self.maxBytes, let message = JSONCoding.decode(Self.self, bytes),
            message.tokens.count <= Self.maxTokens, message.have.serials.count <= TrustLedger.maximumStatements
        else { return nil }
        self = message
    }

    package func encode() -> [UInt8] { JSONCoding.encode(self) ?? [] }

    /// Verifies the statements, and adds them to the ledger of the sender's federation.
    ///
    /// - Returns: those that are new.
    package func apply(to ledger: TrustLedger, now: Int64) -> [Trust.Statement] {
        tokens.compactMap { text in
            let token = Array(text.utf8)
            guard token.count <= Self.maxTokenBytes, !StatementStore.isBundle(token) else { return nil }
            return try? ledger.take(token, now: now)
        }
    }

    private static func statements(of ledger: TrustLedger, lackedBy receiver: Holdings) -> [String] {
        let held = ledger.held
        // The receiver may still hold a revocation that has expired here.
        let subjects = Set(held.map(\.statement.subject)).union(receiver.serials.keys)
        var admissions: [TrustLedger.Held] = []
        var revocations: [TrustLedger.Held] = []
        // Shuffled, so that statements which the receiver refuses do not keep the others back.
        for entry in held.shuffled() where entry.token.count <= maxTokenBytes {
            guard entry.statement.serial > receiver.serials[entry.statement.subject] ?? 0 else { continue }
            switch entry.statement.body {
            case .revocation: revocations.append(entry)
            case .admission(let admission) where subjects.contains("revocation/\(admission.site)"): admissions.append(entry)
            case .admission, .bundle: continue
            }
        }
        let chosen = admissions.prefix(maxTokens / 2) + revocations
        return chosen.prefix(maxTokens).map { String(decoding: $0.token, as: UTF8.self) }
    }
}
