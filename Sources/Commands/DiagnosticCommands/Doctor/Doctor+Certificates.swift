import Backends
import BackendsSettings
import Base
import Configuration
import Federation
import Findings
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Transport
import Trust

/// Certificate checks: files, permissions, chain, names and expiry.
extension Doctor {
    /// Days before expiry at which to warn: for a CA certificate, and for a certificate that is not renewed automatically.
    private static let (authorityWarningDays, apiWarningDays): (Int64, Int64) = (90, 14)

    /// Checks the mesh certificates. Returns the node's trust state, or nil if it cannot authenticate itself.
    mutating func checkCertificates() -> MeshTrust? {
        let files = configuration.trust
        let trust: MeshTrust
        do throws(CommandFailure) {
            trust = try MeshTrust.open(configuration, Logger(level: .error, json: false, source: "doctor")).0
        } catch {
            add([.fail("certificate", error.message, Self.advice(for: error.message, files))])
            return nil
        }
        if let refusal = trust.localCertificateError, case .expired = refusal {
            let recoveryAdvice = Recovery.advice(site: configuration.site, certificateFile: files.certificateFile)
            add([
                .fail(
                    "certificate", "\(files.certificateFile): \(refusal)",
                    "run meshnode serve: the node renews it automatically. If its log says that this is refused: \(recoveryAdvice)"
                )
            ])
            return nil
        } else if let refusal = trust.localCertificateError {
            add([.fail("certificate", "\(files.certificateFile): \(refusal)", "ask the federation's founder")])
        } else {
            add([Self.checkAge(of: trust.current.certificate, now: PeerGate.now, files.certificateFile)])
        }
        for root in trust.ledger.bundle.roots { add([Self.checkExpiry(ofRoot: root, now: PeerGate.now, files.caFile)]) }
        if let sole = soleAuthority(trust) { add([.soleAuthority(sole)]) }
        return trust
    }

    /// The only registration authority that this node knows of, if another node depends on it.
    private func soleAuthority(_ trust: MeshTrust) -> String? {
        let others = KnownAuthorities(directory: configuration.stateDirectory).names
        guard configuration.trust.issuer != nil else { return others.count == 1 ? others.first : nil }
        let hasOtherSites = trust.ledger.memberSites(now: PeerGate.now).contains { $0 != configuration.site }
        let hasOtherNodes = trust.ledger.admission(of: configuration.site)?.nodes ?? 1 > 1
        return others.isEmpty && (hasOtherSites || hasOtherNodes) ? "\(trust.me)" : nil
    }

    /// Checks a mesh certificate's age. It is renewed automatically in the first half of its lifetime, so an older one indicates a problem.
    static func checkAge(of certificate: Certificate, now: Int64, _ path: String) -> Finding {
        let lifetime = max(1, certificate.notAfter - certificate.notBefore)
        let usedPercent = Int(max(0, now - certificate.notBefore) * 100 / lifetime)
        let summary =
            "\(path): \(Lifetime.text(seconds: certificate.notAfter - now)) left, \(usedPercent) % of its lifetime has passed"
        switch usedPercent {
        case ..<55: return .ok("certificate", summary)
        case ..<80:
            return .warn(
                "certificate", summary, "it should have renewed itself by now: see the node's log")
        default:
            return .fail(
                "certificate", summary, "renew it now: meshnode federation renew (see the node's log for why it did not)")
        }
    }

    static func checkExpiry(ofRoot root: Certificate, now: Int64, _ path: String) -> Finding {
        let summary = "\(path): \(root.subject), until \(Timestamp.text(seconds: root.notAfter))"
        if root.notAfter <= now { return .fail("authority", summary, "remove it, and ask the federation for its new roots") }
        if root.notAfter - now < authorityWarningDays * 86_400 {
            return .warn("authority", summary, "ask the federation's founder for the rollover of the root")
        }
        return .ok("authority", summary)
    }

    private static func advice(for message: String, _ files: TrustConfiguration) -> String? {
        if message.contains("chmod") { return nil }
        if message.contains("not valid before") { return "correct this machine's clock" }
        return "check trust.certificateFile, trust.keyFile and trust.caFile; meshnode federation join recreates them"
    }

    /// Checks the API port's certificate.
    func checkAPICertificate() -> [Finding] {
        if let issuer = configuration.tls?.issuer { return [checkAPIIssuer(issuer)] }
        guard let tls = configuration.tls?.files else {
            let exposure =
                configuration.trustedProxies.isEmpty ? "on loopback" : "behind \(configuration.trustedProxies.count) proxies"
            return [.ok("tls", "the API uses plain HTTP, \(exposure)")]
        }
        let isNodeCertificate = tls.certificateFile == configuration.trust.certificateFile
        let certificate: Certificate
        do {
            certificate = try Certificate(pemFile: tls.certificateFile)
            var settings = TLSContext.Settings(role: .server, verification: .none)
            settings.certificateFile = tls.certificateFile
            settings.keyFile = tls.keyFile
            _ = try TLSContext(settings)
        } catch { return [.fail("tls", "\(error)", "check tls.certificateFile and tls.keyFile")] }
        let remainingSeconds = certificate.notAfter - Int64(wallSeconds())
        let summary = "\(tls.certificateFile): until \(Timestamp.text(seconds: certificate.notAfter))"
        if remainingSeconds <= 0 { return [.fail("tls", summary, "install a new certificate: clients refuse this one")] }
        if FIPS.isOn, !certificate.hasApprovedKey {
            return [
                .fail(
                    "tls", "\(tls.certificateFile) has a key that FIPS does not allow: TLS handshakes will fail",
                    "get one for ECDSA on P-256 or P-384, or RSA of 2048 bits or more")
            ]
        }
        if let host = configuration.advertise.api.flatMap({ WebAddress($0)?.host }), !certificate.isFor(host: host) {
            let advice =
                isNodeCertificate && configuration.trust.issuer != nil
                ? "restart the node, and run meshnode federation renew: an authority adds the names in its configuration"
                : "get one for that name"
            return [.fail("tls", "\(tls.certificateFile) is not for \(host), the host in advertise.api", advice)]
        }
        if isNodeCertificate { return [.ok("tls", "\(summary); it renews itself")] }
        if remainingSeconds < Self.apiWarningDays * 86_400 {
            return [.warn("tls", summary, "install a new certificate soon")]
        }
        return [.ok("tls", summary)]
    }

    /// Checks the certificates that the node presents to servers and gateways.
    func checkClientCertificates() -> [Finding] {
        let files = Set(configuration.models.compactMap { $0.backend.tls?.clientCertificate?.certificateFile })
        return files.sorted().map { file in
            let certificate: Certificate
            do { certificate = try Certificate(pemFile: file) } catch {
                return .fail("backend", "\(error)", "check backend.clientCertificate")
            }
            let now = Int64(wallSeconds())
            let end = Timestamp.text(seconds: certificate.notAfter)
            let advice = "write a new one to that file: the node takes it up without a restart"
            if certificate.notAfter <= now {
                return .fail("backend", "the client certificate \(file) expired at \(end)", advice)
            }
            let summary = "the client certificate \(file) is valid until \(end)"
            // Short-lived certificates are renewed by a program, usually after two thirds of their lifetime.
            let warningSeconds = min(Self.apiWarningDays * 86_400, (certificate.notAfter - certificate.notBefore) / 4)
            return certificate.notAfter - now < warningSeconds ? .warn("backend", summary, advice) : .ok("backend", summary)
        }
    }

    private func checkAPIIssuer(_ files: CertificateConfiguration) -> Finding {
        let names: [String]
        do throws(TrustError) { names = try configuration.tls?.authority()?.scopes.flatMap(\.names) ?? [] } catch {
            return .fail("tls", error.message, "check tls.issuer")
        }
        let summary = "the node certifies itself for \(names.joined(separator: ", ")), by \(files.certificateFile)"
        guard let host = WebAddress(configuration.apiURL)?.host, !names.contains(host) else { return .ok("tls", summary) }
        return .fail("tls", "\(summary), but not for \(host)", "run meshnode hostname \(host)")
    }
}
