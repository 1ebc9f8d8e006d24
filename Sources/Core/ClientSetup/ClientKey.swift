import Configuration
import OperatingSystem
import Trust

/// The API key for the user's clients, in a file that shells can source: `. FILE` sets `MESHNODE_KEY`.
///
/// It has its own variable because some clients send OPENAI_API_KEY to OpenAI regardless of their configuration.
package struct ClientKey {
    package static let variable = "MESHNODE_KEY"

    /// The key file, next to the tokens of `meshnode login`.
    package let path: String

    /// - Parameter isLocal: the key of `meshnode connect`. It has its own file, so that clients set up for a node keep working.
    package init(directory: String, isLocal: Bool = false) { path = "\(directory)/\(isLocal ? "connect" : "clients").env" }

    package func store(_ key: String) throws(CommandFailure) {
        let text = try read()
        let start = text.isEmpty ? Array("# The key of your clients for MeshNode. In a shell: . \(path)\n".utf8) : text
        try orFail {
            try SecretFile.makeDirectory(String(path[..<(path.lastIndex(of: "/") ?? path.startIndex)]))
            try SecretFile.write(
                path, VariableSettings.merge([Setting(Self.variable, .text(key))], into: start, exported: true))
        }
    }

    package func read() throws(CommandFailure) -> [UInt8] {
        guard FileText.exists(path) else { return [] }
        return try orFail { try SecretFile.readOwnedByCurrentUser(path) }
    }
}
