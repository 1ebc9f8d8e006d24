import Configuration
import OperatingSystem
import Trust

/// Passes the certificate authority of `MESHNODE_CA` on to clients, which do not read that variable.
enum ClientRoots {
    private static let systemFiles = [
        "/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem",
        "/etc/ssl/cert.pem",
    ]

    /// Writes it together with the system's roots, because most clients take such a file instead of those.
    static func write(authority: String, to path: String) throws(CommandFailure) {
        let system = systemFiles.lazy.compactMap { try? PublicFile.read($0) }.first ?? []
        try orFail { try PublicFile.write(path, try PublicFile.read(authority) + [10] + system) }
    }
}
