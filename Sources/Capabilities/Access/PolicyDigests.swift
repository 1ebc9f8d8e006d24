import AccessSettings
import Configuration
import Glibc
import OperatingSystem
import Storage
import Trust

/// Digests of the access policy from the node's last run, stored so that the audit log can record changes. `stateDirectory/policy` holds one
/// digest per section, and none of the rules themselves.
struct PolicyDigests: Equatable {
    private var parts: [String: String] = [:]

    init(_ configuration: NodeConfiguration) {
        for policy in configuration.policies { parts[policy.name] = policy.digest }
    }

    /// Parses lines of a digest and a name. Names contain no newline.
    private init(text: String) {
        for line in text.split(separator: "\n") {
            let columns = line.split(separator: " ", maxSplits: 1)
            if columns.count == 2 { parts[String(columns[1])] = String(columns[0]) }
        }
    }

    private var text: String { parts.sorted { $0.key < $1.key }.map { "\($0.value) \($0.key)\n" }.joined() }

    /// Describes the differences, or returns nil if there are none.
    private func changes(since old: PolicyDigests) -> String? {
        let added = parts.keys.filter { old.parts[$0] == nil }.sorted()
        let removed = old.parts.keys.filter { parts[$0] == nil }.sorted()
        let changed = parts.keys.filter { old.parts[$0] != nil && old.parts[$0] != parts[$0] }.sorted()
        let sections = [("changed", changed), ("added", added), ("removed", removed)].filter { !$0.1.isEmpty }
        return sections.isEmpty ? nil : sections.map { "\($0.0): \($0.1.joined(separator: ", "))" }.joined(separator: "; ")
    }

    /// The names of tokens whose value has changed. A change of role alone does not count.
    private static func replaced(_ tokens: [TokenConfiguration], since old: PolicyDigests) -> Set<String> {
        Set(
            tokens.filter { token in
                guard let before = old.parts["token \(token.name)"] else { return false }
                return !TokenRole.allCases.contains { token.policy(as: $0).digest == before }
            }.map(\.name))
    }

    /// Compares the policy with the previous one, records changes in the audit log, and stores the new digests.
    ///
    /// - Returns: the names of static tokens whose value has changed.
    @discardableResult
    static func note(_ configuration: NodeConfiguration, _ audit: AuditLog, _ log: Logger) -> Set<String> {
        let path = configuration.stateDirectory + "/policy"
        let digests = PolicyDigests(configuration)
        do throws(TrustError) {
            let before = access(path, F_OK) == 0 ? String(decoding: try SecretFile.read(path), as: UTF8.self) : nil
            var replaced: Set<String> = []
            if let before {
                let old = PolicyDigests(text: before)
                guard let changes = digests.changes(since: old) else { return [] }
                replaced = Self.replaced(configuration.tokens, since: old)
                audit.record(
                    .policy, actor: "configuration", subject: "\(configuration.site)/\(configuration.node)", detail: changes)
            }
            try SecretFile.write(path, Array(digests.text.utf8))
            return replaced
        } catch {
            log.warning("cannot determine whether the policy changed since the last start: \(error)")
            return []
        }
    }
}

extension PolicyText {
    fileprivate var digest: String { Digest.hex(Digest.sha256(Array(text.utf8))) }
}
