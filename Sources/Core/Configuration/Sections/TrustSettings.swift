import OperatingSystem
import Trust

/// The federation's root and this node's own certificate and key, PEM files by absolute path.
package struct TrustConfiguration: Equatable, Sendable {
    /// Upper limit on `trust.renewAfterExpiryDays`. Revocations are kept this much longer than the certificates they revoke.
    package static let maximumRenewalDays = 90

    package var caFile: String
    package var certificateFile: String
    package var keyFile: String
    /// The issuing certificate, with its chain and key, that makes this node a registration authority; nil if it is not one.
    package var issuer: CertificateConfiguration?
    /// How long after its expiry this authority still renews a certificate.
    package var renewAfterExpiryDays = 30
}

extension TrustConfiguration: ConfigurationSection {
    package static var initial: Self { Self(caFile: "", certificateFile: "", keyFile: "") }

    package mutating func visit(_ table: SettingsTable) {
        table.file("caFile", &caFile)
        table.file("certificateFile", &certificateFile)
        table.file("keyFile", &keyFile)
        table.comment("This node is a registration authority: it certifies others.").section("issuer", &issuer)
        table.written(if: renewAfterExpiryDays != Self.initial.renewAfterExpiryDays)
            .integer("renewAfterExpiryDays", &renewAfterExpiryDays, in: 0...Self.maximumRenewalDays)
    }
}

/// A certificate chain and its key, PEM files by absolute path.
package struct CertificateConfiguration: Equatable, Sendable {
    package var certificateFile: String
    package var keyFile: String

    package init(certificateFile: String, keyFile: String) {
        self.certificateFile = certificateFile
        self.keyFile = keyFile
    }
}

extension CertificateConfiguration: ConfigurationSection {
    package static var initial: Self { Self(certificateFile: "", keyFile: "") }

    package mutating func visit(_ table: SettingsTable) {
        table.file("certificateFile", &certificateFile)
        table.file("keyFile", &keyFile)
    }
}

/// Whether cryptography must come from a FIPS 140 validated module.
package enum FIPSRequirement: String, CaseIterable, Sendable {
    case off, required
}

extension FIPSRequirement {
    /// The environment variable that requires FIPS for any command, with or without a configuration.
    package static let variable = "MESHNODE_FIPS"

    /// Applies MESHNODE_FIPS: `required`, or `off`, the default. Call this before anything uses OpenSSL. Child processes inherit the variable.
    package static func applyFromEnvironment() throws(CommandFailure) {
        guard let text = Environment.value(variable) else { return }
        guard let requirement = FIPSRequirement(rawValue: text) else {
            throw CommandFailure(exitCode: 2, message: "\(variable) is \(Quoting.excerpt(text)); allowed: off, required")
        }
        if requirement == .required { try enforce() }
    }

    package static var isRequiredByEnvironment: Bool { Environment.value(variable) == FIPSRequirement.required.rawValue }

    /// Restricts all further cryptography to the FIPS provider.
    ///
    /// - Throws: a failure with exit code 1 and one line of advice.
    package static func enforce() throws(CommandFailure) {
        _ = try orFail { try FIPS.require() }
    }
}
