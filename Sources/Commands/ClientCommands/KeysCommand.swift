import APITypes
import Base
import CommandLine
import Configuration
import OperatingSystem

/// `meshnode keys create|list|extend|revoke`: manages API keys, for tools that need a fixed key.
package enum KeysCommand {
    package static let path = "/v1/keys"
    private static let daySeconds = 86400
    private static let maxWarningScalars = 1000

    package struct CreateKeyRequest: Encodable {
        var name: String
        var expiresInSeconds: Int?
        var models: [String]?
        var project: String?
        var tokensPerDay: Int?
        var networks: [String]?
    }

    /// The response of `/v1/whoami`.
    package struct Identity: Decodable {
        package var username: String?
        package var subject: String?
        package var role: String
        /// The ID of the API key that was sent, if one was.
        package var key: String?

        /// Nil for a node that does not say.
        package init?(of client: NodeClient) {
            guard let body = try? client.get("/v1/whoami"), let found = JSONCoding.decode(Self.self, body) else {
                return nil
            }
            self = found
        }
    }

    package static func create(_ invocation: Invocation) throws(CommandFailure) {
        let request = CreateKeyRequest(
            name: invocation.positional(CommandSpecification.keyName) ?? "",
            expiresInSeconds: try lifetimeSeconds(invocation), models: invocation.list(.keyModel),
            project: invocation.text(.project), tokensPerDay: invocation.integer(.tokensPerDay),
            networks: invocation.list(.network))
        let client = try NodeClient(invocation)
        let body = try client.post(path, request)
        if invocation.flag(.json) { return Output.writeLine(body) }
        let created = try createdKey(body)
        print(warnings: created.warnings)
        if Identity(of: client)?.role == "operator" {
            let owner = Quoting.cut(created.owner)
            Output.note(
                "warning: this key belongs to \(owner), and shares its files and usage with all keys of \(owner). "
                    + "For another person: meshnode users add NAME --key")
        }
        Output.note(
            "key \(Quoting.cut(created.id)) (\(Quoting.cut(created.name))), expires \(Quoting.cut(created.expiresAt)); it is shown only once:"
        )
        Output.write(created.key + "\n")
    }

    package static func extend(_ invocation: Invocation) throws(CommandFailure) {
        let name = percentEncoded(invocation.positional(CommandSpecification.keyID) ?? "")
        let request = ["expiresInSeconds": try lifetimeSeconds(invocation)]
        let body = try NodeClient(invocation).post("/mesh/keys/\(name)/extend", request)
        if invocation.flag(.json) { return Output.writeLine(body) }
        let key = try decode(ExtendedKey.self, body)
        print(warnings: key.warnings)
        Output.write(
            "key \(Quoting.cut(key.id)) of \(Quoting.cut(key.owner)) is valid until \(Quoting.cut(key.expiresAt))\n")
    }

    /// The lifetime that `--days` or `--expires` asks for.
    static func lifetimeSeconds(_ invocation: Invocation) throws(CommandFailure) -> Int? {
        let given = invocation.integer(.days).map { "\($0)d" } ?? invocation.text(.linkLifetime)
        guard let given, let seconds = DurationArgument.seconds(given) else { return nil }
        let maxSeconds = Int(KeyLifetime.secondsRange.upperBound)
        guard seconds <= maxSeconds else {
            throw CommandFailure(
                exitCode: 1,
                message: "a lifetime of \(given) is too long: give at most \(maxSeconds / daySeconds) days. "
                    + "An operator can prolong a key later, with meshnode keys extend")
        }
        return seconds
    }

    private static func print(warnings: [String]) {
        for warning in warnings { Output.note("warning: \(Quoting.cut(warning, scalars: maxWarningScalars))") }
    }

    /// Reads the response to the creation of a key, the only one that contains its secret.
    package static func createdKey(_ body: [UInt8]) throws(CommandFailure) -> CreatedKey {
        let created = try decode(CreatedKey.self, body)
        guard Names.isVisible(created.key) else {
            throw CommandFailure(exitCode: 1, message: "the node returned no valid key")
        }
        return created
    }

    package static func list(_ invocation: Invocation) throws(CommandFailure) {
        let body = try NodeClient(invocation).get(invocation.flag(.all) ? "\(path)?all=true" : path)
        if invocation.flag(.json) { return Output.writeLine(body) }
        var table = Table([
            "ID", "NAME", "OWNER", "CREATED", "EXPIRES", "LAST USED", "MODELS", "TOKENS TODAY", "NETWORKS", "STATE",
        ])
        for key in try decode(KeyList.self, body).data {
            let limit = key.tokensPerDay.map { " of \($0)" } ?? ""
            table.add([
                key.id, key.name, key.owner, key.createdAt, key.expiresAt, key.lastUsedAt ?? "never",
                listText(key.models), short(key.tokensToday) + limit, listText(key.networks),
                key.state == "ownerRemoved" ? "owner removed" : key.state,
            ])
        }
        Output.write(table.isEmpty ? "no keys\n" : table.text)
    }

    package static func revoke(_ invocation: Invocation) throws(CommandFailure) {
        let name = invocation.positional(CommandSpecification.keyID) ?? ""
        let body = try NodeClient(invocation).get("\(path)/\(percentEncoded(name))", method: "DELETE")
        Output.write("revoked \(Quoting.cut(JSONCoding.decode(RevokedKey.self, body)?.id ?? name))\n")
    }

    private static func listText(_ list: [String]?) -> String {
        guard let list, !list.isEmpty else { return "any" }
        return list.joined(separator: ", ")
    }
}

extension KeysCommand.CreateKeyRequest {
    /// A request for a key without limits of its own.
    package init(named name: String) { self.init(name: name) }
}
