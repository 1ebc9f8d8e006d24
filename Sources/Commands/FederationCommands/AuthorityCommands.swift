import Base
import ClientCommands
import CommandLine
import Configuration
import Membership
import OperatingSystem
import Trust

/// `meshnode federation create NAME`: creates a federation.
package enum CreateCommand {
    private struct Report: Encodable {
        var federation: String
        var directory: String
        var root: String
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let name = invocation.positional(CommandSpecification.federationName) ?? ""
        let directory = JoinFolder(invocation.text(.foundingDirectory) ?? name).path
        let authority: FederationAuthority
        do throws(TrustError) {
            switch (invocation.text(.requestOut), invocation.text(.certificateIn)) {
            case (let file?, nil): return try writeRequest(name, directory, file)
            case (nil, let file?): authority = try complete(name, directory, file, invocation)
            case (nil, nil):
                authority = try FederationAuthority.create(
                    federation: name, directory: directory, root: try root(invocation),
                    validDays: invocation.integer(.validDays) ?? FederationAuthority.validDays)
            case (.some, .some):
                throw TrustError(.malformedName, "--csr-out comes first, --cert-in after the request is signed")
            }
        } catch { throw CommandFailure(exitCode: error.code == .malformedName ? 2 : 1, message: error.message) }
        printSummary(authority, directory, invocation)
        guard let site = invocation.text(.firstSite) else {
            if invocation.flag(.json) {
                Output.write(
                    try encode(
                        Report(federation: name, directory: directory, root: Digest.hex(authority.root.thumbprint))))
            }
            return
        }
        try FirstNode(authority: authority, directory: directory, site: site).setUp(invocation)
    }

    private static func printSummary(_ authority: FederationAuthority, _ directory: String, _ invocation: Invocation) {
        Output.note(
            "federation \(authority.federation) in \(directory); root \(Digest.hex(authority.root.thumbprint)) (SHA-256), until "
                + Timestamp.text(seconds: authority.root.notAfter))
        if invocation.text(.keyURI) == nil, invocation.text(.caCertificate) == nil {
            Output.note(
                "move root.key off this machine: daily work does not need it")
        }
    }

    /// Determines the source of the root certificate and key from the options.
    private static func root(_ invocation: Invocation) throws(TrustError) -> FederationAuthority.Root {
        let key: PrivateKey?
        if let uri = invocation.text(.keyURI) {
            key = try PrivateKey.open(storeURI: uri, pin: try PassphraseSource.supplied(invocation))
        } else if let file = invocation.text(.caKey) {
            key = try PrivateKey.load(pemFile: file, anyKind: true) { () throws(TrustError) in
                try PassphraseSource.existing(invocation, of: file)
            }
        } else {
            key = nil
        }
        if let file = invocation.text(.caCertificate) {
            guard let key else {
                throw TrustError(.malformedName, "--ca-cert needs --ca-key FILE or --key-uri URI, or --cert-in")
            }
            return .existing(try Certificate(pemFile: file), key)
        }
        guard invocation.text(.caKey) == nil else {
            throw TrustError(.malformedName, "--ca-key needs --ca-cert, the certificate that it belongs to")
        }
        if let key { return .held(key) }
        return .generated(passphrase: try PassphraseSource.new(invocation))
    }

    // MARK: Manual signing

    private static func writeRequest(_ name: String, _ directory: String, _ file: String) throws(TrustError) {
        let request = try FederationAuthority.request(federation: name, directory: directory)
        try FileArgument.write(file, request.pem)
        Output.note(
            "have \(file) signed as an authority with path length 0, its names kept (openssl x509 -req -copy_extensions "
                + "copyall, or step-ca); then: meshnode federation create \(name) --cert-in FILE --ca-cert ROOT")
    }

    private static func complete(
        _ name: String, _ directory: String, _ file: String, _ invocation: Invocation
    ) throws(TrustError) -> FederationAuthority {
        guard let rootFile = invocation.text(.caCertificate) else {
            throw TrustError(.malformedName, "--cert-in needs --ca-cert, the root that signed it")
        }
        return try FederationAuthority.complete(
            federation: name, directory: directory, chain: try Certificate.load(pemFile: file),
            root: try Certificate(pemFile: rootFile))
    }
}

/// `meshnode federation sign`: signs a node's certificate manually, on the machine that holds the federation's issuer.
package enum SignCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let file = invocation.positional(CommandSpecification.request) ?? ""
        let site = invocation.text(.signedSite) ?? ""
        let node = invocation.text(.signedNode) ?? ""
        let domains = (invocation.list(.vouchedDomain) ?? []).map { $0.lowercased() }
        for domain in domains where domain != Admission.anyDomain && !Names.isFederation(domain) {
            throw CommandFailure(
                exitCode: 2, message: "--domain: \(Quoting.excerpt(domain)) is not a domain such as anl.gov")
        }
        try orFail {
            let authority = try FederationAuthority.load(directory: invocation.text(.signingDirectory) ?? "")
            let bytes = try FileArgument.read(file, maxInputBytes: CertificateRequest.maximumBytes * 2)
            let request = try CertificateRequest(pem: bytes)
            let id = try SPIFFEID(federation: authority.federation, site: site, node: node)
            guard request.uris.isEmpty || request.uris == [id.uri] else {
                throw TrustError(
                    .malformedName, "the request is for \(request.uris.joined(separator: ", ")), not for \(id.uri)")
            }
            let certificate = try authority.issuer.issue(
                id: id, publicKey: request.publicKey, dnsNames: ["localhost"], addresses: ["127.0.0.1", "::1"])
            let response = try authority.admit(
                Admission(site: site, domains: domains, nodes: invocation.integer(.nodes) ?? 1), node: node,
                with: certificate,
                seeds: Array((invocation.list(.seedNode) ?? []).prefix(JoinResponse.maxSeeds)))
            let text = JoinJSON.encode(response) + [UInt8(ascii: "\n")]
            if let out = invocation.text(.out) {
                try PublicFile.write(out, text)
                Output.note(
                    "certified \(id) until \(Timestamp.text(seconds: certificate.notAfter)); give \(out) to the facility, and tell it "
                        + "the root: \(Digest.hex(authority.root.thumbprint))")
            } else {
                Output.write(String(decoding: text, as: UTF8.self))
            }
        }
    }
}

/// `meshnode federation site-root SITE --root FILE`: lets a site's own authority issue certificates for that site's nodes.
package enum SiteRootCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let site = invocation.positional(CommandSpecification.ownedSite) ?? ""
        guard Names.isLabel(site) else {
            throw CommandFailure(
                exitCode: 2, message: "\(Quoting.excerpt(site)) is not a valid site name: a-z, 0-9 and - inside, at most 63")
        }
        guard let directory = invocation.text(.directory) else {
            throw CommandFailure(
                exitCode: 2, message: "federation site-root: --directory DIR is missing: the federation's folder")
        }
        let file = invocation.text(.siteRoot)
        guard (file != nil) != invocation.flag(.removed) else {
            throw CommandFailure(
                exitCode: 2, message: "federation site-root: give either --root FILE, the site's own root, or --remove")
        }
        let client = try NodeClient(invocation)
        let response = try FederationResponse.fetch(client)
        let token = try orFail {
            let rollover = try RootRollover(directory: directory)
            guard response.federation == rollover.federation else {
                throw TrustError(
                    .malformedName, "the node belongs to \(response.federation), the folder holds \(rollover.federation)")
            }
            let roots: [Certificate] = if let file { try Certificate.load(pemFile: file) } else { [] }
            return try rollover.bundle(
                withRoots: roots, of: site, key: try RootKeys.open(rollover, next: false, invocation),
                present: response.bundleStatement,
                serial: response.bundle.serial)
        }
        try client.submit(statements: [token])
        if invocation.flag(.json) { return Output.write(#"{"site":"\#(site)","hasRoot":\#(file != nil)}"# + "\n") }
        Output.write(
            file == nil
                ? "\(site) no longer has an authority of its own: certificates by it are refused everywhere\n"
                : "\(site) may certify its own nodes by its own authority, and no others\n")
    }
}

/// A file named on the command line, where `-` stands for standard input or output.
enum FileArgument {
    /// The file's text in UTF-8.
    ///
    /// - Parameter maxInputBytes: the maximum to read from standard input.
    static func read(_ file: String, maxInputBytes: Int) throws(TrustError) -> [UInt8] {
        guard file == "-" else { return Array(try PublicFile.readText(file).utf8) }
        return Array(try TextDecoder.text(of: StandardInput.read(atMost: maxInputBytes), from: "standard input").utf8)
    }

    static func write(_ file: String, _ bytes: [UInt8]) throws(TrustError) {
        guard file != "-" else { return Output.write(bytes[...]) }
        try PublicFile.write(file, bytes)
    }
}
