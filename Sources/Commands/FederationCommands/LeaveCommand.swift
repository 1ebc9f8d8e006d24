import Base
import ClientCommands
import CommandLine
import Configuration
import Glibc
import Gossip
import Membership
import NodeFolder
import OperatingSystem
import Transport
import Trust

/// `meshnode federation leave`: reverses `join`. Running it again completes whatever was left undone.
package struct LeaveCommand {
    private struct Report: Encodable {
        var left: String
        var federation: String
        var site: String
        var node: String
        var needsRestart: Bool
        /// What the former federation's operator must revoke; nil once that is done.
        var toRevoke: String?
    }

    private let invocation: Invocation
    private let path: String
    private let editor: NodeFileEditor

    private var folder: JoinFolder { JoinFolder(ConfigurationFile.directory(of: path)) }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let path =
            switch (invocation.text(.leavingDirectory), invocation.text(AddOptions.config)) {
            case (nil, _): try NodeFileChange.findFile(invocation)
            case (let directory?, nil): JoinFolder(directory).configurationFile
            case (.some, .some): throw CommandFailure(exitCode: 2, message: "give --directory or --config, not both")
            }
        _ = try ConfigurationLoader.load(path)
        let editor = try NodeFileEditor(locking: path)
        defer { withExtendedLifetime(editor) {} }
        try LeaveCommand(invocation: invocation, path: path, editor: editor).run(try ConfigurationLoader.read(path))
    }

    private func run(_ node: NodeConfiguration) throws(CommandFailure) {
        let ledger = try FederationChange.ledger(of: node)
        let certificate = try orFail { try Certificate(pemFile: node.trust.certificateFile) }
        let isRevoked =
            ledger.revocation(site: node.site, node: node.node, notBefore: certificate.notBefore, now: PeerGate.now) != nil
        if node.trust.issuer != nil, !isRevoked {
            let others = Self.otherMembers(node, ledger)
            guard !others.isEmpty else { return try finish(node, changes: []) }
            try warnIfLastAuthority(node, of: others)
        }
        let notice = isRevoked ? nil : try orFail { try DepartureNotice(node, ledger: ledger) }
        let changes = try replaceConfiguration(of: node, notice: notice)
        try finish(try ConfigurationLoader.read(path), changes: changes)
    }

    // MARK: Authorities

    private static func otherMembers(_ node: NodeConfiguration, _ ledger: TrustLedger) -> [String] {
        let sites = ledger.memberSites(now: PeerGate.now).filter { $0 != node.site }
        // Until its next start, a node has the peers of its former federation.
        let peers = FederationChange.isPending(node) ? [] : KnownPeers(of: node, ledger: ledger).members
        let nodes = peers.filter {
            !sites.contains($0.site)
                && ledger.revocation(site: $0.site, node: $0.node, notBefore: .min, now: PeerGate.now) == nil
        }
        return sites + nodes.map(\.id.description)
    }

    private func warnIfLastAuthority(_ node: NodeConfiguration, of others: [String]) throws(CommandFailure) {
        guard KnownAuthorities(directory: node.stateDirectory).names.isEmpty else { return }
        let lifetime = Lifetime.text(seconds: Int64(Issuer.validSeconds))
        let warning =
            "this node is the last authority of \(node.federation): without it, the certificates of \(others.listed) expire within \(lifetime)"
        guard !invocation.flag(.leaveMembers) else { return Output.note("warning: \(warning)") }
        throw CommandFailure(
            exitCode: 1,
            message: "\(warning). Nothing has changed. Make another node an authority first (see \(ManualPage.federation)), "
                + "end their membership with meshnode federation revoke, or leave all the same with --force")
    }

    // MARK: Leaving

    /// - Returns: a line for each change besides the names.
    private func replaceConfiguration(of node: NodeConfiguration, notice: DepartureNotice?) throws(CommandFailure)
        -> [String]
    {
        try JoinCopy.adoptEarlier(editor, of: node)
        let own = try OwnFederation.prepare(for: node, editor, path: path)
        var edit = try FederationEdit(editor, path: path, from: node, to: own.name, trust: own.trust, seeds: [])
        if node.outbound != nil { try edit.editor.set("carriers", to: "null") }
        var changes: [String] = []
        if let copy = JoinCopy.last(from: own.name.federation, beside: edit.editor.path) {
            changes = try JoinReversal(copy: copy, member: node).apply(to: &edit.editor)
        }
        _ = try edit.result()
        let noticeFile = DepartureNotice.path(in: node.stateDirectory)
        unlink(noticeFile)
        try orFail { try notice?.save(in: node.stateDirectory) }
        try PackagedService.transferOwnership(folder.inFederation(own.name.federation), also: own.files + [noticeFile])
        try edit.save()
        return changes
    }

    /// All that follows the change of the configuration.
    private func finish(_ node: NodeConfiguration, changes: [String]) throws(CommandFailure) {
        guard let former = node.formerNames.last?.federation else {
            throw CommandFailure(
                exitCode: 1,
                message:
                    "there is nothing to leave: this node has joined no federation, and is alone in its own, \(node.federation)"
            )
        }
        let restart = NodeRestart(of: node, path: path, invocation)
        let needsRestart = restart.effect == .needsRestart
        if !needsRestart { FederationChange.discardFormerKey(node) }
        let notice = DepartureNotice(pendingFor: node)
        var problem: String?
        if let notice {
            problem = needsRestart ? "the node does so when it restarts" : try Self.deliver(notice, from: node)
        }
        let report = Report(
            left: former, federation: node.federation, site: node.site, node: node.node,
            needsRestart: needsRestart, toRevoke: problem == nil ? nil : notice?.member)
        Output.write(
            invocation.flag(.json) ? try encode(report) : text(report, changes: changes, problem: problem) + restart.text)
    }

    private static func deliver(_ notice: DepartureNotice, from node: NodeConfiguration) throws(CommandFailure) -> String? {
        let worker = try orFail { try Worker(index: 0) }
        worker.start()
        return Blocking.run { await notice.deliver(from: node, on: worker) }
    }

    private func text(_ report: Report, changes: [String], problem: String?) -> String {
        var lines = ["left \(report.left); the node keeps its settings, users, keys, files, usage and audit log"]
        lines += (["it is \(report.site)/\(report.node) in a federation of its own, \(report.federation)"] + changes).map {
            "  \($0)"
        }
        if let member = report.toRevoke, let problem {
            lines.append("the other sites are not told yet: \(problem)")
            lines.append("run this again later, or ask the operator of \(report.left) to run:")
            lines.append("  meshnode federation revoke \(member) --reason \(shellWord(Revocation.departureReason))")
        } else {
            lines.append("  the other sites know: their operator has nothing to do")
        }
        return lines.map { "\($0)\n" }.joined()
    }
}
