import Dialects
import Transport

/// Relays a stream from entry nodes to a client, for `meshnode connect`. It passes on only complete events, and presents one response even if
/// another node continues it.
package protocol StreamRelay: AnyObject, SendableMetatype {
    /// - Parameter resumable: The body of a chat request that has `Mesh-Resume: continue`.
    init(_ dialect: Dialect, resumable: UnsafeRawBufferPointer?)

    /// The number of data events delivered to the client.
    var events: Int { get }
    /// Whether the client is known to have the last event.
    var isOver: Bool { get }
    var canResume: Bool { get }

    /// Discards a partial event from the previous node.
    func begin()

    /// - Returns: The bytes to send to the client.
    func take(_ part: UnsafeRawBufferPointer) throws(TransportError) -> [UInt8]

    /// The request body for the rest of the response.
    ///
    /// - Parameter style: The `continuation` of `site` in `GET /v1/models/ID?continues=…`.
    func continuation(of body: UnsafeRawBufferPointer, style: String, site: String) -> [UInt8]?

    /// The final event of a stream that cannot continue.
    func lastEvent(code: String, _ message: String) -> [UInt8]
}
