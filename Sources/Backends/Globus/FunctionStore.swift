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
        /// The digests of the public and the private version in earlier releases, which still work with this node.
        var earlierDigests: [(public: String, private: String)] = []

        /// Runs a request on an inference server.
        package static var inference: Function {
            Function(
                name: "meshnode_inference", source: GlobusFunctions.inferenceSource,
                summary: "MeshNode: asks the inference server and streams its answer to the node",
                earlierDigests: [
                    (
                        "a696848a5353325af63b5f1d84b04cde05489636b6b6532ea3888bb6b03d2af3",
                        "02729af103a64f68b4f8e25c2e09ea34b4f383c70f5e1b32c028301f1e671d57"
                    )
                ])
        }

        /// Reports which models are running.
        package static var status: Function {
            Function(
                name: "meshnode_status", source: GlobusFunctions.statusSource,
                summary: "MeshNode: which models run, start or queue",
                earlierDigests: [
                    (
                        "af36b4e48afa48afca2a9c3138d0d934f4a44aabaf265d18aa35fd28427eb738",
                        "36d4598c4f384f9bdbbd6a55a73ef59fa94ab590edb03e43aff2e19d694a88af"
                    )
                ])
        }

        /// Processes a file of requests.
        package static var batch: Function {
            Function(
                name: "meshnode_batch", source: GlobusFunctions.batchSource,
                summary: "MeshNode: works through a file of requests beside an inference server")
        }

        /// Submits and follows jobs on a login node.
        package static func jobs(source: String) -> Function {
            Function(name: "meshnode_jobs", source: source, summary: "MeshNode: submits, lists and cancels a model's jobs")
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
    ///
    /// An earlier release's registration stays in use until the operator renews it, because endpoints may allow no other.
    package func identifier(of function: Function) -> String? {
        let entries = entries()
        let earlier = function.earlierDigests.flatMap { function.isPublic ? [$0.public] : [$0.public, $0.private] }
        return ([function.opened.digest, function.digest] + earlier).lazy.compactMap { entries[$0] }.first
    }

    /// Whether only an earlier release's version of a function is registered.
    package func isOutdated(_ function: Function) -> Bool {
        var current = function
        current.earlierDigests = []
        return identifier(of: current) == nil && identifier(of: function) != nil
    }

    package static func outdatedNotice(_ function: Function) -> String {
        "\(function.name) is registered as an earlier release wrote it; run meshnode globus register to get this release's fixes"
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
