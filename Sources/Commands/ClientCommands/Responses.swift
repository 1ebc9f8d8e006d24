import APITypes
import Base
import Configuration
import OperatingSystem

package struct ModelsResponse: Decodable {
    /// The caller's role. Present only with `all=true`.
    var role: String?
    package struct Site: Decodable {
        package var site: String
        var state: String
        var maintenance: AnnouncedMaintenance?
        // The name in the JSON response.
        // swift-format-ignore: AlwaysUseLowerCamelCase
        package var data_paths: [String]?
    }
    struct Variant: Decodable {
        var id: String
        var revision: String?
        var dtype: String?
        var sites: [String]
        var `default`: Bool?
    }
    package struct Model: Decodable {
        package var id: String
        var state: String
        package var sites: [Site]
        /// Nil from a node before 0.6.
        var variants: [Variant]?
        package var capabilities: [String]
        var retires: String?
        var successor: String?
        // The name in the JSON response.
        // swift-format-ignore: AlwaysUseLowerCamelCase
        package var context_tokens: Int?
    }
    package var data: [Model]
}

extension AnnouncedMaintenance: CustomStringConvertible {
    package var description: String {
        Quoting.cut("maintenance from \(from)" + (until.map { " until \($0)" } ?? ""), scalars: 100)
    }
}

/// Encodes a value as one line of JSON.
package func encode(_ value: some Encodable) throws(CommandFailure) -> String {
    guard let data = JSONCoding.encode(value) else {
        throw CommandFailure(exitCode: 1, message: "cannot encode the value as JSON")
    }
    return String(decoding: data, as: UTF8.self) + "\n"
}

package func decode<Value: Decodable>(_ type: Value.Type, _ body: [UInt8]) throws(CommandFailure) -> Value {
    guard let value = JSONCoding.decode(type, body) else {
        throw CommandFailure(exitCode: 1, message: "cannot parse the node's response: is it a MeshNode of this version?")
    }
    return value
}
