import OperatingSystem
import Trust

/// The secret that makes nodes of one site replicas. It is never sent: each use has a key of its own that is derived from it.
package struct SiteSecret: Sendable {
    package enum Purpose: String {
        case requestProof, responseProof, cacheSalts, logins
    }

    /// 128 bits in hexadecimal digits.
    private static let minCharacters = 32

    private let bytes: [UInt8]

    /// Reads `siteSecretFile`. Returns nil if the node has none.
    package init?(_ configuration: NodeConfiguration) throws(CommandFailure) {
        guard let file = configuration.siteSecretFile else { return nil }
        bytes = Array(try orFail { try SecretSource(file: file, environment: nil).read() }.utf8)
        guard bytes.count >= Self.minCharacters else {
            throw CommandFailure(
                exitCode: 1,
                message: "the site's secret in \(file) is too short: found \(bytes.count) characters, expected at least "
                    + "\(Self.minCharacters); make one with: openssl rand -hex 32")
        }
    }

    package func key(for purpose: Purpose) -> [UInt8] { Digest.hmac(Array(purpose.rawValue.utf8), key: bytes) }
}
