import APITypes
import Base
import Gossip
import OperatingSystem
import Routing
import Selection
import Synchronization
import Transport
import Trust

/// The keys that may name end users by Open WebUI's signed header: a JSON Web Token with HS256 (RFC 7519).
package final class EndUserKeys: Sendable {
    private static let header = "X-OpenWebUI-User-Jwt"
    private static let issuer = "open-webui"
    /// Allowed clock skew between Open WebUI and this node.
    private static let skewSeconds: UInt64 = 60
    private static let idDigits = 32

    /// The shared secrets, by the ID of a key or the name of a static token or local user.
    private let secrets = Snapshot<[String: [UInt8]]>([:])
    private let isEmpty = Atomic(true)

    var hasAny: Bool { !isEmpty.load(ordering: .relaxed) }

    package var names: [String] { secrets.current.keys.sorted() }

    package func replace(with secrets: [String: [UInt8]]) {
        self.secrets.replace(with: secrets)
        isEmpty.store(secrets.isEmpty, ordering: .relaxed)
    }

    /// Returns the caller with the end user whom the request names. From any other key, the header means nothing.
    ///
    /// - Throws: 401 if the key may name end users, and the header is not valid.
    @inline(never)
    func namingEndUser(of call: HTTPCall, _ caller: Caller, at meshState: MeshState) throws(APIError) -> Caller {
        guard let token = call.exchange.text(named: "x-openwebui-user-jwt"), let secret = secret(of: caller) else {
            return caller
        }
        let claims = try Self.verifiedClaims(token, secret: secret, nowSeconds: wallSeconds())
        guard let subject = claims["sub"]?.text, !subject.isEmpty else { throw Self.invalid("names no user") }
        let identity = caller.user.identity
        let id = String(SHA256Digest.of("\(caller.key?.id ?? identity.subject) \(subject)").hex.prefix(Self.idDigits))
        let name = [claims["email"]?.text, subject].compactMap(\.self).first(where: EndUser.isValid) ?? id
        let user = meshState.blocks.names.register(
            endUserOf: RequestUser(identity, endUser: EndUser(id: id, name: name)), from: meshState.me.site,
            nowSeconds: wallSeconds())
        return Caller(user: user, role: caller.role, key: caller.key, token: caller.token)
    }

    private func secret(of caller: Caller) -> [UInt8]? {
        let (secrets, identity) = (secrets.current, caller.user.identity)
        return caller.key.flatMap { secrets[$0.id] } ?? (identity.isStatic ? secrets[identity.staticName] : nil)
    }

    private static func verifiedClaims(_ token: String, secret: [UInt8], nowSeconds: UInt64) throws(APIError) -> WireValue {
        let parts = token.split(separator: ".", omittingEmptySubsequences: false).map(String.init)
        func json(_ part: String) -> WireValue? { Base64.decodeURL(part).flatMap { try? WireJSON.parse($0) } }
        guard parts.count == 3, let signature = Base64.decodeURL(parts[2]) else {
            throw invalid("is not a signed token")
        }
        guard constantTimeEqual(signature, Digest.hmac(Array("\(parts[0]).\(parts[1])".utf8), key: secret)) else {
            throw invalid(
                "has another signature: FORWARD_USER_INFO_HEADER_JWT_SECRET must be the secret in this node's endUsers")
        }
        guard json(parts[0])?["alg"]?.text == "HS256", let claims = json(parts[1]), claims["iss"]?.text == issuer else {
            throw invalid("is not a token of \(issuer) with HS256")
        }
        guard let end = claims["exp"]?.integer, end > Int(nowSeconds - skewSeconds) else {
            throw invalid("has expired: compare the clocks of Open WebUI and this node")
        }
        return claims
    }

    private static func invalid(_ problem: String) -> APIError {
        APIError(401, type: "authentication_error", code: "invalid_end_user", parameter: header, "\(header) \(problem)")
    }
}
