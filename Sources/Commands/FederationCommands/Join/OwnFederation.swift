import ClientCommands
import Configuration
import Membership
import NodeFolder
import OperatingSystem
import Storage
import Trust

/// The federation of one in which a node goes on after it has left another: the one that it had before, or a new one.
struct OwnFederation {
    let name: FullNodeName
    /// The value of the setting `trust`.
    let trust: String
    /// The files that were written for it.
    let files: [String]

    /// Writes all that the node needs to start in it, but for its configuration. Doing so again changes nothing.
    static func prepare(for node: NodeConfiguration, _ editor: NodeFileEditor, path: String) throws(CommandFailure)
        -> OwnFederation
    {
        let folder = JoinFolder(ConfigurationFile.directory(of: path))
        for name in node.formerNames.reversed() where name.federation != node.federation {
            let copied = JoinCopy.last(from: name.federation, beside: editor.path)?.before["trust"]?.json
            let usual = [folder, folder.inFederation(name.federation)].map { $0.trustSettings(isAuthority: true) }
            for trust in [copied].compactMap(\.self) + usual {
                let edit = try? FederationEdit(editor, path: path, from: node, to: name, trust: trust, seeds: [])
                guard let former = try? edit?.result(), let statements = try? statements(ofOwn: former) else { continue }
                let staged = FederationChange.stagedStatements(of: name.federation, in: node.stateDirectory)
                try orFail { try PublicFile.write(staged, StatementStore.content(statements)) }
                return OwnFederation(name: name, trust: trust, files: [staged])
            }
        }
        return try found(for: node, in: folder)
    }

    /// Nil unless the node has the keys to be that federation's authority, and no other site is a member.
    private static func statements(ofOwn former: NodeConfiguration) throws -> [[UInt8]]? {
        guard let files = former.trust.issuer else { return nil }
        let issuer = try Issuer(certificateFile: files.certificateFile, keyFile: files.keyFile)
        _ = try MeshTrust.open(former, Logger(level: .error, json: false, source: "leave"))
        let ledger = try FederationChange.ledger(of: former)
        guard issuer.federation == former.federation, issuer.certificate.notAfter > PeerGate.now,
            ledger.memberSites(now: PeerGate.now).allSatisfy({ $0 == former.site }),
            ledger.isLastNode(former.node, of: former.site) || ledger.admission(of: former.site) == nil,
            !ledger.isRevoked(site: former.site, now: PeerGate.now)
        else { return nil }
        guard ledger.admission(of: former.site) == nil else { return ledger.held.map(\.token) }
        return ledger.held.map(\.token) + [try issuer.sign(.admission(Admission(site: former.site, domains: [], nodes: 1)))]
    }

    private static func found(for node: NodeConfiguration, in folder: JoinFolder) throws(CommandFailure) -> OwnFederation {
        // A name that a second attempt finds again.
        let certificate = try orFail { try Certificate(pemFile: node.trust.certificateFile) }
        let federation = JoinFolder.federationName(of: node.site, unique: certificate.thumbprint)
        let folder = folder.inFederation(federation)
        let directory = folder.federationDirectory
        let staged = FederationChange.stagedStatements(of: federation, in: node.stateDirectory)
        let domains = try FederationChange.ledger(of: node).admission(of: node.site)?.domains ?? []
        let firstNode = FirstNode(
            authority: try orFail { try folder.ownAuthority(of: federation) }, directory: directory, site: node.site)
        _ = try firstNode.certify(node.node, in: folder, names: [], domains: domains, statementsFile: staged)
        return OwnFederation(
            name: FullNodeName(federation: federation, site: node.site, node: node.node),
            trust: folder.trustSettings(isAuthority: true),
            files: DirectoryNames.all(in: directory).map { "\(directory)/\($0)" } + [
                directory, staged, folder.passphraseFile,
            ])
    }
}
