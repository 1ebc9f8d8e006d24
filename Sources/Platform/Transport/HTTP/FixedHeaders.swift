/// The headers that every request to one server has, and the one that carries its key.
public final class FixedHeaders: Sendable {
    private let lines: [UInt8]
    private let keyHeader: String?
    /// In lower case.
    private let names: [String]

    /// - Parameters:
    ///   - fields: valid names and values.
    ///   - keyHeader: takes the bare key, in place of `Authorization`.
    public init(_ fields: [String: String], keyHeader: String?) {
        lines = fields.sorted { $0.key < $1.key }.flatMap { Array("\($0.key): \($0.value)\r\n".utf8) }
        self.keyHeader = keyHeader
        names = (Array(fields.keys) + [keyHeader].compactMap(\.self)).map { $0.lowercased() }
    }

    /// Whether a client's header of this name must be left out.
    public func replaces(_ name: UnsafeRawBufferPointer) -> Bool { HeaderForwarding.isListed(name, in: names) }

    /// - Parameter authorization: `Bearer KEY`, or nil without a key.
    public func write(to connection: HTTPClientConnection, authorization: String?) {
        connection.stream.output.append(lines)
        guard let authorization else { return }
        guard let keyHeader else { return connection.field("Authorization", authorization) }
        connection.stream.output.append(keyHeader)
        connection.stream.output.append(": " as StaticString)
        var bearer = authorization
        bearer.withUTF8 {
            connection.stream.output.append(
                UnsafeRawBufferPointer(rebasing: UnsafeRawBufferPointer($0).dropFirst("Bearer ".utf8.count)))
        }
        connection.stream.output.append("\r\n" as StaticString)
    }
}
