import Base
import FoundationEssentials
import Globus
import OperatingSystem
import Trust

/// Stores the UUIDs of the functions that this node has registered with Globus Compute. Sites allow functions by UUID and each registration
/// creates a new one, so a function is registered only once.
///
/// The file is `globus-functions.json` in the state directory. It maps the SHA-256 of name and source to the UUID. A second key has
/// only the name and the revision, by which a later release finds the registration whatever its own source is.
package struct FunctionStore: Sendable {
    /// One of MeshNode's functions.
    package struct Function: Sendable {
        package let name: String
        package let source: String
        package let summary: String
        /// Whether anyone may run it on endpoints that they can access. Other sites' clients need this to submit directly.
        package var isPublic = false
        let revision: FunctionRevision

        /// Runs a request on an inference server.
        package static var inference: Function {
            Function(
                name: "meshnode_inference", source: GlobusFunctions.inferenceSource,
                summary: "MeshNode: asks the inference server and streams its answer to the node",
                revision: .inference)
        }

        /// Reports which models are running.
        package static var status: Function {
            Function(
                name: "meshnode_status", source: GlobusFunctions.statusSource,
                summary: "MeshNode: which models run, start or queue",
                revision: .status)
        }

        /// Processes a file of requests.
        package static var batch: Function {
            Function(
                name: "meshnode_batch", source: GlobusFunctions.batchSource,
                summary: "MeshNode: works through a file of requests beside an inference server",
                revision: .batch)
        }

        /// Submits and follows jobs on a login node.
        package static func jobs(source: String) -> Function {
            Function(
                name: "meshnode_jobs", source: source, summary: "MeshNode: submits, lists and cancels a model's jobs",
                revision: .jobs)
        }

        /// The public version of this function.
        package var opened: Function {
            var function = self
            function.isPublic = true
            return function
        }

        fileprivate var closed: Function {
            var function = self
            function.isPublic = false
            return function
        }

        /// Changes with the source, so that a new version is registered again.
        var digest: String {
            Digest.hex(Digest.sha256(Array((name + "\n" + source + (isPublic ? "\npublic" : "")).utf8)))
        }

        /// The key of the latest registration of a revision.
        fileprivate func key(ofRevision number: Int) -> String { "\(name) revision \(number)\(isPublic ? " public" : "")" }

        /// The keys of registrations that the node cannot work with.
        fileprivate var formerKeys: [String] {
            revision.formerDigests + (1..<revision.number).map(closed.key(ofRevision:))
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
    /// A registration of the same revision stays in use until the operator renews it, because endpoints may allow no other.
    package func identifier(of function: Function) -> String? {
        let entries = entries()
        if let current = Self.current(function, in: entries) { return current }
        let earlier = entries[function.key(ofRevision: function.revision.number)]
        let isFormer = function.formerKeys.contains { entries[$0] == earlier }
        return isFormer ? nil : earlier
    }

    /// Whether a function is registered with today's source.
    package func isCurrent(_ function: Function) -> Bool { Self.current(function, in: entries()) != nil }

    /// Whether a function is registered, but only in a form that is too old. The node does not replace it by itself, because
    /// endpoints may not allow the new one yet.
    package func isRefused(_ function: Function) -> Bool {
        let entries = entries()
        return identifier(of: function.closed) == nil && function.formerKeys.contains { entries[$0] != nil }
    }

    private static func current(_ function: Function, in entries: [String: String]) -> String? {
        entries[function.opened.digest] ?? entries[function.digest]
    }

    /// Saves the UUID of a function.
    package func save(_ identifier: String, for function: Function) throws(CommandFailure) {
        var entries = entries()
        entries[function.digest] = identifier
        for variant in [function, function.closed] {
            entries[variant.key(ofRevision: function.revision.number)] = Self.current(variant, in: entries)
        }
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
