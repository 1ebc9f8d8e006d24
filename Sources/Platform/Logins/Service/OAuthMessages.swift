import Base
import Transport

/// A confidential application registered with an authorization server.
public struct ConfidentialClient: Sendable {
    public let clientID: String
    /// Returns the secret, which is reloaded when its file changes. It is never held longer than one call.
    public let secret: @Sendable () throws(ServiceError) -> String

    public init(clientID: String, secret: @escaping @Sendable () throws(ServiceError) -> String) {
        self.clientID = clientID
        self.secret = secret
    }
}

/// `application/x-www-form-urlencoded` as Python's `urlencode` writes it, which is what Globus' SDK sends.
package enum FormBody {
    package static func encode(_ pairs: [(String, String)]) -> String {
        pairs.map { "\(escape($0.0))=\(escape($0.1))" }.joined(separator: "&")
    }

    package static func escape(_ text: String) -> String { percentEncoded(text).replacing("%20", with: "+") }
}
