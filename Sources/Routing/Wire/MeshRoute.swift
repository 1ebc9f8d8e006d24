import Base
import Gossip
import Selection
import Transport

/// A complete message from a peer on the mesh port.
public struct MeshCall: Sendable {
    /// The sender, authenticated by the link.
    public let peer: NodeID
    /// The sender's certificate, in DER.
    public let certificate: [UInt8]
    public let body: [UInt8]
    /// The user that the peer vouches for. Nil on routes that are not for users.
    public let user: RequestUser?
    /// Whether the sender has proved this site's secret.
    public let isFromReplica: Bool

    public init(peer: NodeID, certificate: [UInt8], body: [UInt8], user: RequestUser? = nil, isFromReplica: Bool = false) {
        self.isFromReplica = isFromReplica
        self.peer = peer
        self.certificate = certificate
        self.body = body
        self.user = user
    }
}

/// The response to a `MeshCall`.
public struct MeshResponse: Sendable {
    public var status: Int
    public var contentType: StaticString
    public var body: [UInt8]
    /// The memory of a large body.
    public let reservation: Reservation?

    public init(_ status: Int = 200, _ contentType: StaticString, _ body: [UInt8], reservation: Reservation? = nil) {
        self.reservation = reservation
        self.status = status
        self.contentType = contentType
        self.body = body
    }

    /// An error in the standard format.
    public static func refusal(_ status: Int, _ code: String, _ message: String) -> MeshResponse {
        let type = status < 500 ? "invalid_request_error" : "server_error"
        return MeshResponse(status, "application/json", Array(errorBody(message, type: type, code: code).utf8))
    }
}

/// The body of an error response in OpenAI's format.
package func errorBody(_ message: String, type: String, code: String) -> String {
    #"{"error":{"message":\#(jsonQuoted(message)),"type":"\#(type)","param":null,"code":\#(jsonQuoted(code))}}"#
}

/// A mesh port route for small messages, which are POSTed and fully buffered.
public struct MeshRoute: Sendable {
    public let path: StaticString
    /// Maximum size of a message, in bytes.
    public let bodyLimit: Int
    /// Whether each message needs a valid identity assertion for a user.
    public let isForUsers: Bool
    /// Whether nodes of linked federations may use it too.
    public let isForLinked: Bool
    public let handler: @Sendable (MeshCall) async -> MeshResponse

    public init(
        _ path: StaticString, bodyLimit: Int, isForUsers: Bool = false, isForLinked: Bool = false,
        handler: @escaping @Sendable (MeshCall) async -> MeshResponse
    ) {
        self.path = path
        self.bodyLimit = bodyLimit
        self.isForUsers = isForUsers
        self.isForLinked = isForLinked
        self.handler = handler
    }
}
