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
        /// Oldest first. `source` has the last one.
        let revisions: [FunctionRevision]

        /// Runs a request on an inference server.
        package static var inference: Function {
            Function(
                name: "meshnode_inference", source: GlobusFunctions.inferenceSource,
                summary: "MeshNode: asks the inference server and streams its answer to the node",
                revisions: FunctionRevision.inference)
        }

        /// Reports which models are running.
        package static var status: Function {
            Function(
                name: "meshnode_status", source: GlobusFunctions.statusSource,
                summary: "MeshNode: which models run, start or queue",
                revisions: FunctionRevision.status)
        }

        /// Processes a file of requests.
        package static var batch: Function {
            Function(
                name: "meshnode_batch", source: GlobusFunctions.batchSource,
                summary: "MeshNode: works through a file of requests beside an inference server",
                revisions: FunctionRevision.batch)
        }

        /// Submits and follows jobs on a login node.
        package static func jobs(source: String) -> Function {
            Function(
                name: "meshnode_jobs", source: source, summary: "MeshNode: submits, lists and cancels a model's jobs",
                revisions: FunctionRevision.jobs)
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

        /// The key of the latest registration of a revision, which is an index of `revisions`.
        fileprivate func key(ofRevision index: Int) -> String { "\(name) revision \(index + 1)\(isPublic ? " public" : "")" }

        /// The keys under which a registration of a revision may be stored, in the order of preference.
        fileprivate func keys(ofRevision index: Int) -> [String] {
            let released = revisions[index].releasedDigests.map { isPublic ? [$0.public] : [$0.public, $0.private] }
            return [key(ofRevision: index)] + (released ?? [])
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
        return Self.current(function, in: entries) ?? Self.earlier(function, in: entries)?.identifier
    }

    /// Whether only an earlier release's version of a function is registered.
    package func isOutdated(_ function: Function) -> Bool { missingFeatures(of: function) != nil }

    /// What the registered version of a function lacks; nil unless it is an earlier release's.
    package func missingFeatures(of function: Function) -> [FunctionFeature]? {
        let entries = entries()
        guard Self.current(function, in: entries) == nil, let earlier = Self.earlier(function, in: entries) else {
            return nil
        }
        return function.revisions.dropFirst(earlier.revision + 1).flatMap(\.adds)
    }

    private static func current(_ function: Function, in entries: [String: String]) -> String? {
        entries[function.opened.digest] ?? entries[function.digest]
    }

    private static func earlier(_ function: Function, in entries: [String: String]) -> (identifier: String, revision: Int)? {
        for revision in function.revisions.indices.reversed() {
            for key in function.keys(ofRevision: revision) {
                if let identifier = entries[key] { return (identifier, revision) }
            }
        }
        return nil
    }

    /// Saves the UUID of a function.
    package func save(_ identifier: String, for function: Function) throws(CommandFailure) {
        var entries = entries()
        entries[function.digest] = identifier
        var closed = function
        closed.isPublic = false
        for variant in [function, closed] {
            entries[variant.key(ofRevision: function.revisions.count - 1)] = Self.current(variant, in: entries)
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
