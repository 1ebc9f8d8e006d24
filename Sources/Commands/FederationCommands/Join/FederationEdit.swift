import BackendsSettings
import ClientCommands
import Configuration
import Membership
import NodeFolder
import OperatingSystem
import Selection
import Trust

/// What `join` and `leave` both do to a node that is in use: it gets other names and another certificate, and keeps the rest.
///
/// Each federation's key and certificate have files of their own, so the change is made in one step, when the configuration is
/// replaced. Until then the old node starts as before. `FederationChange` completes it at the next start.
struct FederationEdit {
    var editor: NodeFileEditor
    private let path: String
    private let previous: NodeConfiguration
    private let name: FullNodeName

    private var folder: JoinFolder { JoinFolder(ConfigurationFile.directory(of: path)) }

    /// - Parameter trust: the new value of that setting.
    init(
        _ original: NodeFileEditor, path: String, from previous: NodeConfiguration, to name: FullNodeName, trust: String,
        seeds: [String]
    )
        throws(CommandFailure)
    {
        self.path = path
        self.previous = previous
        self.name = name
        editor = original
        for (key, text) in [("federation", name.federation), ("site", name.site), ("node", name.node)] {
            try editor.set(key, to: Quoting.json(text))
        }
        let formerNames = previous.namesSoFar.map {
            #"{ federation: "\#($0.federation)", site: "\#($0.site)", node: "\#($0.node)" }"#
        }
        try editor.set("formerly", to: "[\(formerNames.joined(separator: ", "))]")
        try editor.set("trust", to: trust)
        try editor.set("seeds", to: Self.json(seeds))
        try editTLS()
    }

    func result() throws(CommandFailure) -> NodeConfiguration {
        try NodeFileChange.decode(editor.bytes, path: path, validatingFiles: false)
    }

    func save() throws(CommandFailure) {
        if needsNewRoot { try folder.makeAPIRoot(for: try apiNames().filter { !SharedNames.isLoopback($0) }) }
        try PackagedService.transferOwnership(folder)
        try editor.save()
        for warning in warnings { Output.note("warning: \(warning)") }
    }

    // MARK: Warnings

    private var warnings: [String] {
        var warnings: [String] = []
        if needsNewRoot {
            warnings.append(
                "the API's certificate was one of \(previous.federation): its users must now trust \(folder.apiRootFile)")
        }
        if !previous.links.isEmpty, let roots = try? result().trust.caFile {
            let linked = previous.links.map(\.link.federation).listed
            warnings.append("its links work only if \(linked) link to \(name.federation), with the roots in \(roots)")
        }
        if previous.models.contains(where: { $0.job != nil }) {
            warnings.append("its jobs know it by its old name: they are cancelled, and replaced as needed")
        }
        if name.site != previous.site, !settingsWithOldSite.isEmpty {
            warnings.append(
                "the site is now \(name.site), but these settings name \(previous.site): \(settingsWithOldSite.listed)")
        }
        return warnings
    }

    private var settingsWithOldSite: [String] {
        func hasOldSite(_ value: JSON5Value) -> Bool {
            value.text == previous.site || value.children.contains(where: hasOldSite)
        }
        guard case .object(let members)? = editor[[]]?.content else { return [] }
        return members.filter { !["federation", "node", "formerly", "tls"].contains($0.key) && hasOldSite($0.value) }.map(
            \.key)
    }

    // MARK: The API's certificate

    /// An API that presents the node's certificate needs another, because the old federation no longer renews that. An authority goes on
    /// issuing it by the old issuer, which its users trust.
    private mutating func editTLS() throws(CommandFailure) {
        guard presentsNodeCertificate else { return }
        guard let issuer = previous.trust.issuer else { return try editor.set("tls", to: JoinFolder.apiRootSettings) }
        let files = "certificateFile: \(relative(issuer.certificateFile)), keyFile: \(relative(issuer.keyFile))"
        try editor.set("tls", to: "{ issuer: { \(files) }, names: \(Self.json(try apiNames())) }")
    }

    private var presentsNodeCertificate: Bool { previous.tls?.files?.certificateFile == previous.trust.certificateFile }
    private var needsNewRoot: Bool { presentsNodeCertificate && previous.trust.issuer == nil }

    private func apiNames() throws(CommandFailure) -> [String] {
        let certificate = try orFail { try Certificate(pemFile: previous.trust.certificateFile) }
        return ([WebAddress(previous.apiURL)?.host].compactMap(\.self) + certificate.dnsNames + certificate.addresses)
            .uniqued
    }

    private func relative(_ path: String) -> String { Quoting.json(String(path.trimmingPrefix(folder.path + "/"))) }

    static func json(_ texts: [String]) -> String { "[\(texts.map { Quoting.json($0) }.joined(separator: ", "))]" }
}

extension JoinFolder {
    /// The value of `trust` that uses this folder's files.
    func trustSettings(isAuthority: Bool) -> String {
        func files(_ name: String) -> String {
            #"certificateFile: "\#(identityPrefix)\#(name).pem", keyFile: "\#(identityPrefix)\#(name).key""#
        }
        let issuer = isAuthority ? ", issuer: { \(files("issuer")) }" : ""
        return #"{ caFile: "\#(identityPrefix)ca.pem", \#(files("node"))\#(issuer) }"#
    }
}
