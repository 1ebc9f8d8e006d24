import Base
import Transport

/// A server's refusal of this node for its client certificate. It is the site's fault, and never the request's.
package enum CertificateRefusal: Sendable, Equatable {
    case missing, rejected

    /// nginx completes the handshake, and then answers with a page of its own.
    package init?(status: Int, body: [UInt8]) {
        guard [400, 495, 496].contains(status), body.starts(with: "<html>".utf8) else { return nil }
        func hasTitle(_ title: StaticString) -> Bool { body.prefix(200).withUnsafeBytes { $0.contains(text: title) } }
        if hasTitle("No required SSL certificate was sent</title>") {
            self = .missing
        } else if hasTitle("The SSL certificate error</title>") {
            self = .rejected
        } else {
            return nil
        }
    }

    /// Other servers end the connection with an alert (RFC 8446 §6.2).
    package init?(_ error: TransportError) {
        if error.message.contains("alert certificate required") {
            self = .missing
        } else if Self.rejections.contains(where: { error.message.contains("alert \($0)") }) {
            self = .rejected
        } else {
            return nil
        }
    }

    private static let rejections = [
        "bad certificate", "unsupported certificate", "certificate revoked", "certificate expired", "certificate unknown",
        "unknown ca",
    ]

    /// What the server does, as the rest of a sentence about it.
    package var description: String {
        self == .missing ? "demands a client certificate" : "rejects this site's client certificate"
    }
}
