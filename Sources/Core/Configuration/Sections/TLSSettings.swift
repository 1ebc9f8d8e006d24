import Transport
import Trust

/// The API port's certificate: from files that something else renews, or issued by the node itself.
package struct TLSConfiguration: Equatable, Sendable {
    /// A PEM chain and its key; nil with `issuer`.
    package var files: CertificateConfiguration?
    /// The files of an `APIAuthority`.
    package var issuer: CertificateConfiguration?
    /// The names to certify, for an issuer that has none of its own.
    package var names: [String] = []

    /// Nil without `issuer`.
    package func authority() throws(TrustError) -> APIAuthority? {
        guard let issuer else { return nil }
        return try APIAuthority(certificateFile: issuer.certificateFile, keyFile: issuer.keyFile, names: names)
    }
}

extension NodeConfiguration {
    /// Warns if the node issues its own certificate, and not for the name that it advertises. Reads the issuer's files.
    package var certificateWarnings: [String] {
        guard let host = uncertifiedAPIHost else { return [] }
        return ["the API's certificate is not for \(host), so clients refuse it: run meshnode hostname \(host)"]
    }

    /// The API's advertised host, if the node certifies the API itself and cannot do so for that one.
    package var uncertifiedAPIHost: String? {
        guard let authority = try? tls?.authority(), let host = WebAddress(apiURL)?.host else { return nil }
        return authority.covers(host) ? nil : host
    }
}

extension TLSConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        var (certificateFile, keyFile) = (files?.certificateFile, files?.keyFile)
        table.file("certificateFile", &certificateFile)
        table.file("keyFile", &keyFile)
        table.section("issuer", &issuer)
        table.list("names", &names, atMost: APIAuthority.maxNames) {
            $0.string(length: 1...253, allowed: "a host name or an address") { HostAndPort.host(inAnyForm: $0) != nil }
                .lowercased()
        }
        guard let fields = table.reading else { return }
        guard issuer == nil else {
            for key in ["certificateFile", "keyFile"] where fields.holds(key) {
                fields[key].fail("conflicts with issuer; allowed: certificateFile and keyFile, or issuer")
            }
            return
        }
        files = CertificateConfiguration(
            certificateFile: certificateFile ?? fields["certificateFile"].file(),
            keyFile: keyFile ?? fields["keyFile"].file())
        if !names.isEmpty { fields["names"].fail("is set without issuer; allowed: together with it") }
    }
}
