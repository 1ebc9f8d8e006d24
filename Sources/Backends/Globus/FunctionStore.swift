import FoundationEssentials
import Globus
import Host
import Trust

/// Stores the UUIDs of the functions that this node has registered with Globus Compute. Sites allow functions by UUID and each registration
/// creates a new one, so a function is registered only once.
///
/// The file is `globus-functions.json` in the state directory. It maps the SHA-256 of name and source to the UUID.
package struct FunctionStore: Sendable {
    /// One of MeshNode's functions.
    package struct Function: Sendable {
        package let name: String
        package let source: String
        package let summary: String
        /// Whether anyone may run it on endpoints that they can access. Other sites' clients need this to submit directly.
        package var isPublic = false

        /// Runs a request on an inference server.
        package static var inference: Function {
            Function(
                name: "meshnode_inference", source: GlobusFunctions.inferenceSource,
                summary: "MeshNode: asks the inference server and streams its answer to the node")
        }

        /// Reports which models are running.
        package static var status: Function {
            Function(
                name: "meshnode_status", source: GlobusFunctions.statusSource,
                summary: "MeshNode: which models run, start or queue")
        }

        /// Processes a file of requests.
        package static var batch: Function {
            Function(
                name: "meshnode_batch", source: GlobusFunctions.batchSource,
                summary: "MeshNode: works through a file of requests beside an inference server")
        }

        /// The public version of this function.
        package var opened: Function {
            var function = self
            function.isPublic = true
            return function
        }

        /// Changes with the source, so that a new version is registered again.
        var digest: String {
            Digest.hex(Digest.sha256(Array((name + "\n" + source + (isPublic ? "\npublic" : "")).utf8)))
        }

        package func registration(_ strategy: FunctionRegistration.Strategy = .pureSource, group: String? = nil)
            -> FunctionRegistration
        {
            FunctionRegistration(
                name: name, source: source, strategy: strategy, description: summary, public: isPublic, group: group)
        }
    }

    package let path: String

    package init(stateDirectory: String) { path = stateDirectory + "/globus-functions.json" }

    /// The UUID of a function, or nil if it is not registered. A public registration also serves for the private function.
    package func identifier(of function: Function) -> String? {
        let entries = entries()
        return entries[function.opened.digest] ?? entries[function.digest]
    }

    /// Saves the UUID of a function.
    package func save(_ identifier: String, for function: Function) throws(CommandFailure) {
        var entries = entries()
        entries[function.digest] = identifier
        do {
            let encoder = JSONEncoder()
            encoder.outputFormatting = [.sortedKeys, .prettyPrinted]
            try SecretFile.write(path, Array(try encoder.encode(entries)))
        } catch { throw CommandFailure(exitCode: 1, message: "\(path) cannot be written: \(error)") }
    }

    private func entries() -> [String: String] {
        guard let bytes = try? SecretFile.read(path) else { return [:] }
        return JSONCoding.decode([String: String].self, bytes) ?? [:]
    }
}
