import Dialects
import Gossip
import Transport

/// All that a node knows about one kind of gateway: another facility's service, with servers behind it that come and go.
package protocol GatewayProfile: Sendable {
    /// Its name in messages.
    var name: String { get }
    /// The versions that the profile was checked against.
    var checkedVersions: [CheckedVersion] { get }
    /// The path before `/v1/…`.
    var basePath: String { get }
    /// A whole path that it answers with 200 if it accepts the site's account.
    var accountCheckPath: String { get }

    /// - Parameters:
    ///   - readsList: whether the reading is to have all models that the gateway lists.
    ///   - gateway: takes whole paths.
    func poll(_ wanted: Set<String>, readsList: Bool, at gateway: any ServerClient) async -> ServerReading
    /// Nil unless the error says that the model does not run.
    func absence(in error: ErrorBody) -> ModelAbsence?
    func meaning(of error: ErrorBody) -> GatewayError
}

/// Why a gateway does not run a model that it lists.
package struct ModelAbsence: Sendable {
    /// `starting` or `maintenance`.
    package let state: ModelState
    package let reason: String
    package var etaSeconds: Double?
    /// How long a whole start usually takes.
    package var typicalSeconds: Double?
}

package enum GatewayError: Equatable {
    /// The wait in seconds when an overloaded gateway gives none.
    package static let retryAfterSeconds = 5

    /// The error of a server behind it, with a body in OpenAI's format.
    case relayed(status: Int, body: [UInt8])
    case accountRefused
    /// The site's settings name something that the gateway does not have.
    case misconfigured
    /// The request is larger than the site's account allows.
    case overAccountLimit
    case timedOut, rateLimited, unavailable, badRequest, broken
}
