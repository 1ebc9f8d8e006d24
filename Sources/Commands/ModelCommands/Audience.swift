import AccessSettings
import BackendsSettings
import Base
import ClientCommands
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem
import Trust

/// Who may use the models that `add` offers.
struct Audience {
    enum Scope: String {
        case me, site, federation
    }

    let scope: Scope
    /// Empty if everybody within the scope may.
    private let users: [String]
    /// Nil if the entry follows the node's `offerModels`.
    private let policy: ModelConfiguration.Policy?

    /// Reads `--offer` and `--user`.
    ///
    /// - Parameter widest: the scope without these options, at a node that offers its models.
    init(_ change: NodeFileChange, default widest: Scope) throws(CommandFailure) {
        let named = change.invocation.list(AddOptions.user) ?? []
        let given = change.invocation.text(AddOptions.offer).flatMap(Scope.init)
        let ofNode: Scope = change.configuration.offersModels ? .federation : .site
        let wanted = given ?? (named.isEmpty ? widest : .me)
        if wanted == .federation, given == nil || ofNode == .federation {
            scope = ofNode
            policy = nil
        } else {
            scope = wanted
            policy = wanted == .federation ? .federation : .local
        }
        let isLimited = scope == .me || !named.isEmpty
        users = isLimited ? ([Self.operatorName(change)].compactMap(\.self) + named).uniqued : []
        guard isLimited, users.isEmpty else { return }
        throw CommandFailure(
            exitCode: 2,
            message: "\(change.path) does not show who you are: name who may use this with --user NAME, or give --offer site"
        )
    }

    /// The holder of the token beside the file, or else the only operator.
    private static func operatorName(_ change: NodeFileChange) -> String? {
        let operators = change.configuration.tokens.filter { $0.role == .operator }
        guard operators.count > 1 else { return operators.first?.name }
        guard let text = try? SecretFile.readText(change.folder.operatorTokenFile) else { return nil }
        let digest = Digest.hex(Digest.sha256(Array(SecretText.token(in: text).utf8)))
        return operators.first { $0.sha256 == digest }?.name
    }

    var hasSeveralUsers: Bool { users.count != 1 }

    /// Its part of an entry.
    var settings: [Setting] {
        let own = policy.map { [Setting("policy", .text($0.rawValue))] } ?? []
        return own + (users.isEmpty ? [] : [Setting("access", ["users": .texts(users)])])
    }

    var summary: String {
        let everybody = scope == .site ? "this site's users" : "the users of this site and of its federation"
        return "it is for \(users.isEmpty ? everybody : "\(Quoting.list(users)) alone"); --offer and --user change that"
    }
}
