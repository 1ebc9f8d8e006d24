import COpenSSL

/// Why a key, certificate, token or file of the trust layer is unusable. It never contains secrets.
public struct TrustError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The machine-readable kind of failure.
    public enum Code: Sendable, Equatable {
        /// A file or directory could not be read or written.
        case file
        /// Others can read a secret file or write to its directory.
        case exposedFile
        /// Something that must not be overwritten already exists.
        case alreadyExists
        /// Invalid base64, PEM or DER.
        case malformedEncoding
        /// The passphrase does not decrypt the key.
        case wrongPassphrase
        /// The key is invalid or unsupported.
        case unusableKey
        /// The certificate is invalid or unsupported.
        case unusableCertificate
        /// A name is invalid.
        case malformedName
        /// A token is not in the supported format.
        case malformedToken
        /// A signature is invalid.
        case badSignature
        /// A limit was exceeded.
        case limitExceeded
        /// FIPS mode is required but OpenSSL cannot provide it.
        case noFIPS
        /// OpenSSL failed in a way that no input explains.
        case library
    }

    public var code: Code
    /// A human-readable line: what failed, where, and what to do.
    public var message: String

    public init(_ code: Code, _ message: String) {
        self.code = code
        self.message = message
    }

    public var description: String { message }

    /// An unexpected failure of the library while doing `operation`, with the library's reason.
    static func library(_ operation: String) -> TrustError {
        TrustError(.library, "OpenSSL could not \(operation): \(openSSLReason())")
    }
}

/// The newest reason in OpenSSL's error queue of this thread. Only meaningful if the queue was cleared before the call.
func openSSLReason() -> String {
    let code = ERR_peek_last_error()
    guard code != 0 else { return "no reason given" }
    guard let text = ERR_reason_error_string(code) else { return "error \(code)" }
    return String(cString: text)
}
