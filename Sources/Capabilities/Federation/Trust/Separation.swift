import API
import Base
import CLinux
import Configuration
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Transport
import Trust

/// The refusals of a late renewal after which only a new invitation helps, by the words that authorities of all releases send.
enum FinalRefusal: String, CaseIterable {
    case tooOld = "the certificate expired more than"
    case superseded = "has a newer certificate"
    case revoked = "was revoked"

    init?(in message: String) {
        guard let found = Self.allCases.first(where: { message.contains($0.rawValue) }) else { return nil }
        self = found
    }
}

/// What a node knows of why it and others cannot connect.
struct SeparationState {
    struct Refusal {
        let reason: String
        /// The start of the refused certificate, in seconds since 1970.
        let notBefore: Int64
        /// Monotonic nanoseconds.
        let until: UInt64
    }

    static let maxEntries = 16
    /// A refused node asks again within a minute.
    private static let refusalNanoseconds: UInt64 = 180_000_000_000

    /// The members whose certificates this authority does not renew.
    private(set) var refused: [NodeID: Refusal] = [:]
    /// Addresses of other nodes, newest first, and one from each source.
    private(set) var learned: [(source: String, address: HostAndPort)] = []
    var lastRenewalFailure: String?
    /// The new address of this node at which it has been in touch with others.
    var knownToOthersAt: HostAndPort?

    mutating func refuse(_ node: NodeID, _ reason: String, notBefore: Int64, now: UInt64) {
        refused = refused.filter { $0.value.until > now && $0.key != node }
        guard refused.count < Self.maxEntries else { return }
        refused[node] = Refusal(reason: reason, notBefore: notBefore, until: now + Self.refusalNanoseconds)
    }

    /// - Returns: whether the address is new.
    mutating func learn(_ address: HostAndPort, from source: String) -> Bool {
        guard !learned.contains(where: { $0.address == address }) else { return false }
        learned = [(source, address)] + learned.filter { $0.source != source }.prefix(Self.maxEntries - 1)
        return true
    }
}

/// The findings of a node that is cut off from its federation, and of an authority that refuses a member.
extension TrustService {
    nonisolated func noteRefusal(_ reason: String, of node: NodeID, _ certificate: Certificate) {
        // A revocation is the operator's own wish.
        guard let refusal = FinalRefusal(in: reason), refusal != .revoked else { return }
        log.warnThrottled("refused \(node)", "a member's certificate is not renewed: node=\(node) reason=\(reason)")
        separation.withLock { $0.refuse(node, reason, notBefore: certificate.notBefore, now: mesh_monotonic_ns()) }
    }

    nonisolated var problems: [NodeProblem] {
        let state = separation.withLock { $0 }
        let members = state.refused.sorted { $0.key < $1.key }.compactMap(problem)
        // A member that asks for a renewal has found this node.
        let address = members.isEmpty ? ownAddressProblem(state) : nil
        return members + [ownCertificateProblem(state) ?? address].compactMap(\.self)
    }

    private nonisolated func problem(of node: NodeID, _ refusal: SeparationState.Refusal) -> NodeProblem? {
        guard mesh_monotonic_ns() < refusal.until,
            ledger.revocation(site: node.site, node: node.node, notBefore: refusal.notBefore, now: PeerGate.now) == nil
        else { return nil }
        var problem: NodeProblem
        if meshState.view.mesh[node]?.state == .alive {
            guard FinalRefusal(in: refusal.reason) == .superseded else { return nil }
            problem = NodeProblem(
                "certificate", at: node.node, "a second machine asks to be \(node), with an old certificate, and is refused",
                advice: "ask that site's operator to stop one of the two")
        } else {
            problem = NodeProblem(
                "certificate", at: node.node, "\(node) wants to return, and is refused: \(refusal.reason)",
                advice: "give its operator a new invitation: meshnode federation invite \(node.site) --add-nodes")
            problem.separation = .ofThatNode
        }
        problem.site = node.site
        return problem
    }

    private nonisolated func ownCertificateProblem(_ state: SeparationState) -> NodeProblem? {
        guard hasExpired, let failure = state.lastRenewalFailure else { return nil }
        let advice: String
        if issuer != nil {
            advice = "check this machine's clock, and the files of trust.issuer"
        } else if FinalRefusal(in: failure) != nil {
            advice = Recovery.advice(site: me.site, certificateFile: trust.files.certificateFile)
        } else if let address = addressChange.current?.current {
            advice = "the node keeps trying; if the founder has moved too, run there: meshnode federation reach \(address)"
        } else {
            advice = "the node keeps trying; if the founder has a new address: meshnode federation reach HOST:PORT"
        }
        var problem = NodeProblem(
            "certificate", at: me.node,
            "the certificate of \(me) has expired, and is not renewed: \(Quoting.cut(failure, scalars: 300))", advice: advice
        )
        problem.separation = FinalRefusal(in: failure) == nil ? .expiry : .ofAllOthers
        return problem
    }

    private nonisolated func ownAddressProblem(_ state: SeparationState) -> NodeProblem? {
        guard let change = addressChange.current else { return nil }
        let loss = "this machine no longer has the address \(change.former.host)"
        var problem: NodeProblem
        if let current = change.current {
            guard isAlone, expectsPeers, state.knownToOthersAt != current else { return nil }
            problem = NodeProblem(
                "address", at: me.node, "\(loss), and reaches no other node to tell it the new one",
                advice: "if they have moved too, run at one of them: meshnode federation reach \(current)")
        } else {
            problem = NodeProblem(
                "address", at: me.node, "\(loss), and has none in its place",
                advice: "connect it to its network, or correct advertise.mesh and listen.mesh and restart the node")
        }
        if isAlone { problem.separation = .ofAllOthers }
        return problem
    }

    private nonisolated var expectsPeers: Bool {
        let hasOtherSites = ledger.memberSites(now: PeerGate.now).contains { $0 != me.site }
        let hasOtherNodes = ledger.admission(of: me.site) != nil && !ledger.isLastNode(me.node, of: me.site)
        return ownRevocation == nil && (hasOtherSites || hasOtherNodes)
    }
}
