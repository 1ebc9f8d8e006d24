import ClientCommands
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem
import Trust

/// The folder in which `federation join` works, and what it holds already.
struct JoinTarget {
    private(set) var folder: JoinFolder
    /// Set if the folder holds a node of another federation.
    private(set) var move: NodeMove?
    /// Where the federation's statements go.
    private(set) var statementsFile: String

    init(_ invocation: Invocation, federation: String, site: String) throws(CommandFailure) {
        folder =
            invocation.text(.joinDirectory).map(JoinFolder.init) ?? Self.sharedFolder(joining: federation)
            ?? JoinFolder(site)
        statementsFile = folder.statementsFile
        try StateLink.check(file: folder.configurationFile)
        let certified = try? SPIFFEID(of: try Certificate(pemFile: folder.certificateFile))
        let isReadable = (try? NodeConfiguration.loadCore(path: folder.configurationFile)) != nil
        // A member's certificate can be replaced even while its configuration has errors.
        guard folder.isComplete, isReadable || certified?.federation != federation else { return }
        let configuration = try orFail(exitCode: 2) { try NodeConfiguration.loadCore(path: folder.configurationFile) }
        let joined = folder.inFederation(federation)
        if configuration.federation != federation {
            folder = joined
            move = try NodeMove(joined, to: federation, invocation)
            statementsFile = FederationChange.stagedStatements(of: federation, in: configuration.stateDirectory)
        } else if configuration.trust.certificateFile == joined.certificateFile {
            folder = joined
        }
    }

    /// The node of `share`, unless it is in another's federation: that one it leaves only if its folder is named.
    private static func sharedFolder(joining federation: String) -> JoinFolder? {
        guard let folder = JoinFolder.shared else { return nil }
        guard let configuration = try? NodeConfiguration.loadCore(path: folder.configurationFile) else { return folder }
        let isOnItsOwn = configuration.formerNames.isEmpty || configuration.trust.issuer != nil
        return isOnItsOwn || configuration.federation == federation ? folder : nil
    }

    /// The node's name: that of a node in use, unless another is given.
    func nodeName(_ invocation: Invocation) throws(CommandFailure) -> String {
        guard let move, invocation.text(.nodeName) == nil else { return try NodeName.of(invocation) }
        return move.previous.node
    }
}
