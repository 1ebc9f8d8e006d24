/// An error in decoding text from a site's agent or the Compute service, or in encoding text for them. It contains no payload: at most the name
/// of an opcode, a field or a class.
public struct WireError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The machine-readable kind of error.
    public enum Code: Sendable, Equatable {
        /// The input is not in the expected encoding.
        case malformed
        /// The input is well-formed but not supported, such as a pickled object.
        case unsupported
        /// A limit of `ParseLimits` was exceeded.
        case limitExceeded
        /// A field that only the gateway may set was set by the client.
        case reservedField
    }

    public var code: Code
    /// One human-readable line.
    public var message: String

    public init(_ code: Code, _ message: String) {
        self.code = code
        self.message = message
    }

    public var description: String { message }

    public static func malformed(_ message: String) -> WireError { WireError(.malformed, message) }
    public static func unsupported(_ message: String) -> WireError { WireError(.unsupported, message) }
    public static func limit(_ message: String) -> WireError { WireError(.limitExceeded, message) }
}
