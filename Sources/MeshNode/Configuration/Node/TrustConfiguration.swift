/// The federation's root and this node's own certificate and key, PEM files by absolute path.
struct TrustConfiguration: Equatable, Sendable {
    var caFile: String
    var certificateFile: String
    var keyFile: String
    /// What makes this node a registration authority: an issuing certificate with its chain, and its key; nil: it is none.
    var issuer: CertificateConfiguration?
    /// For how long after its expiry this authority still renews a certificate.
    var renewAfterExpiryDays = 30
}

extension TrustConfiguration: ConfigurationSection {
    static var initial: Self { Self(caFile: "", certificateFile: "", keyFile: "") }

    mutating func visit(_ table: SettingsTable) {
        table.file("caFile", &caFile)
        table.file("certificateFile", &certificateFile)
        table.file("keyFile", &keyFile)
        table.comment("This node is a registration authority: it certifies others.").section("issuer", &issuer)
        table.written(if: renewAfterExpiryDays != Self.initial.renewAfterExpiryDays)
            .integer("renewAfterExpiryDays", &renewAfterExpiryDays, in: 0...Recovery.maximumDays)
    }
}

/// A certificate chain and its key, PEM files by absolute path.
struct CertificateConfiguration: Equatable, Sendable {
    var certificateFile: String
    var keyFile: String
}

extension CertificateConfiguration: ConfigurationSection {
    static var initial: Self { Self(certificateFile: "", keyFile: "") }

    mutating func visit(_ table: SettingsTable) {
        table.file("certificateFile", &certificateFile)
        table.file("keyFile", &keyFile)
    }
}

/// Whether cryptography must come from a module validated after FIPS 140.
enum FIPSRequirement: String, CaseIterable, Sendable {
    case off, required
}
