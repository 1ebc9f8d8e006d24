import API
import Base
import Configuration
import Gossip
import OperatingSystem
import Trust

/// The settings that make a user's request fare differently at two replicas.
enum ComparedSettings {
    /// By the name that an operator knows, such as `quotas` or `model llama-8b`.
    static func digests(of configuration: NodeConfiguration) -> [String: String] {
        let rules = configuration.policies.map { ($0.name, $0.text) }
        let others = configuration.settings.texts.filter { isCompared($0.key) }.map { ($0.key, $0.value) }
        return Dictionary(rules + others, uniquingKeysWith: +).mapValues { String(SHA256Digest.of($0).hex.prefix(16)) }
    }

    /// The others are in `policies`, or name files and addresses of one machine.
    private static func isCompared(_ name: String) -> Bool {
        ["keys.", "modelGroups.", "routing.", "clusters.", "cors."].contains(where: name.hasPrefix)
    }
}

/// Finds the replicas that are away, lag, or have other settings.
struct ReplicaProblems {
    /// Records differ for a moment whenever one changes.
    private static let lagNanoseconds: UInt64 = 30_000_000_000

    private let members: ReplicaMembers
    private let ownSettings: [String: String]
    /// In monotonic nanoseconds.
    private let now: UInt64

    init(_ members: ReplicaMembers, ownSettings: [String: String], now: UInt64) {
        self.members = members
        self.ownSettings = ownSettings
        self.now = now
    }

    var all: [NodeProblem] {
        let strangers = members.strangers.sorted().map {
            problem($0, "\($0) has another site secret, so it is no replica", "give both nodes the same siteSecretFile")
        }
        let others = members.byNode.filter { !members.strangers.contains($0.key) }.sorted { $0.key < $1.key }
        return strangers + others.flatMap(problems)
    }

    private func problems(of node: NodeID, _ member: ReplicaMembers.Member) -> [NodeProblem] {
        guard member.isPresent else {
            let what = "the replica \(node) is away: \(member.failure)"
            return [problem(node, what, "start it, or check the network: it catches up by itself")]
        }
        var problems: [NodeProblem] = []
        if let since = member.differsSince, now > since + Self.lagNanoseconds {
            let what =
                "the replica \(node) lags: its keys, people or blocks have differed for \((now - since) / 1_000_000_000) s"
            problems.append(problem(node, what, "check the clock, the disk and the log of both nodes"))
        }
        let theirs = member.status?.settings ?? ownSettings
        let differing = Set(theirs.keys).union(ownSettings.keys).filter { theirs[$0] != ownSettings[$0] }
        if !differing.isEmpty {
            let names = differing.sorted().map { printable($0.utf8) }.listed
            let what = "the replica \(node) has other models or rules: \(names)"
            problems.append(problem(node, what, "give both nodes the same settings, and reload them"))
        }
        return problems
    }

    private func problem(_ node: NodeID, _ what: String, _ advice: String) -> NodeProblem {
        NodeProblem("replica", at: node.node, what, advice: advice)
    }
}
