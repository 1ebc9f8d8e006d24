import APITypes
import Base
import CommandLine
import Configuration
import OperatingSystem

/// `meshnode users add|link|list|remove`: lets people in without an identity provider.
package enum UsersCommand {
    private static let path = "/mesh/users"
    private static let maxTextScalars = 1000

    private struct WayIn: Encodable {
        var name: String?
        var key = true
        var expiresInSeconds: Int?
        var logOut: Bool?

        init(keyFor name: String?) { self.name = name }

        init(_ invocation: Invocation) throws(CommandFailure) {
            key = invocation.flag(.withKey)
            expiresInSeconds = try KeysCommand.lifetimeSeconds(invocation)
        }
    }

    package static func add(_ invocation: Invocation) throws(CommandFailure) {
        var request = try WayIn(invocation)
        request.name = invocation.positional(CommandSpecification.userName)
        try show(try NodeClient(invocation).post(path, request), invocation)
    }

    package static func link(_ invocation: Invocation) throws(CommandFailure) {
        var request = try WayIn(invocation)
        request.logOut = invocation.flag(.logOut)
        try show(try NodeClient(invocation).post("\(userPath(invocation))/link", request), invocation)
    }

    /// Makes an API key for a person, who is added if they are new.
    package static func makeKey(for name: String, at node: NodeClient) throws(CommandFailure) -> (
        key: String, expiresAt: String
    ) {
        let isKnown = try decode(UserList.self, node.get(path)).users.contains { $0.name == name }
        let body = try node.post(isKnown ? "\(path)/\(name)/link" : path, WayIn(keyFor: isKnown ? nil : name))
        let invitation = try decode(UserInvitation.self, body)
        guard let key = invitation.key, Names.isVisible(key) else {
            throw CommandFailure(exitCode: 1, message: "the node returned no valid key")
        }
        return (key, invitation.expiresAt)
    }

    /// Prints the link or the key alone on standard output, and what to do with it on standard error.
    private static func show(_ body: [UInt8], _ invocation: Invocation) throws(CommandFailure) {
        if invocation.flag(.json) { return Output.writeLine(body) }
        let invitation = try decode(UserInvitation.self, body)
        guard let secret = invitation.link ?? invitation.key, Names.isVisible(secret) else {
            throw CommandFailure(exitCode: 1, message: "the node returned no valid link or key")
        }
        let (name, until) = (Quoting.cut(invitation.name), Quoting.cut(invitation.expiresAt))
        let api = Quoting.cut(invitation.api, scalars: maxTextScalars)
        for warning in invitation.warnings { Output.note("warning: \(Quoting.cut(warning, scalars: maxTextScalars))") }
        if let root = invitation.certificate {
            let need = invitation.link == nil ? "programs must trust" : "a browser warns until it trusts"
            Output.note(
                "\(need) the certificate at \(api)\(OfferedRoot.path); "
                    + OfferedRoot.describe(fingerprint: Quoting.cut(root.sha256, scalars: 64))
            )
        }
        Output.note(
            invitation.link == nil
                ? "give \(name) this key for \(api)/v1; it is valid until \(until), and is shown only once:"
                : "send \(name) this link; it works once, until \(until):")
        Output.write(secret + "\n")
    }

    package static func list(_ invocation: Invocation) throws(CommandFailure) {
        let body = try NodeClient(invocation).get(path)
        if invocation.flag(.json) { return Output.writeLine(body) }
        var table = Table(["NAME", "ADDED", "BROWSERS", "KEYS", "KEY LAST USED", "UNUSED LINK UNTIL"])
        for user in try decode(UserList.self, body).users {
            table.add([
                user.name, user.createdAt, "\(user.logins)", "\(user.keys)", user.keyLastUsedAt ?? "never",
                user.linkExpiresAt ?? "-",
            ])
        }
        Output.write(table.isEmpty ? "no users; add one with meshnode users add NAME\n" : table.text)
    }

    package static func remove(_ invocation: Invocation) throws(CommandFailure) {
        let body = try NodeClient(invocation).get(userPath(invocation), method: "DELETE")
        if invocation.flag(.json) { return Output.writeLine(body) }
        let removal = try decode(UserRemoval.self, body)
        let name = Quoting.cut(removal.name)
        Output.write("removed \(name): \(counted(removal.revokedKeys, "key")), all logins and all batches have ended\n")
        Output.note("their files and usage records stay until: meshnode purge --user \(name)")
    }

    private static func userPath(_ invocation: Invocation) -> String {
        "\(path)/\(percentEncoded(invocation.positional(CommandSpecification.userName) ?? ""))"
    }
}
