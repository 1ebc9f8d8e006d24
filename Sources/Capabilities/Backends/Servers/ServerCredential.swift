import BackendsSettings
import Configuration
import Globus
import LocalModels
import Logins
import OperatingSystem
import Transport

/// Builds the credential for a backend's server from its configuration.
struct ServerCredential {
    let log: Logger
    /// The proxy for token requests.
    let proxy: HTTPProxy?

    /// Returns nil if the server needs no key. A key that cannot be read makes its models fail until it can.
    func of(_ server: OpenAIBackend) -> Credential? {
        if let path = server.keyFile ?? server.tokenFile { return file(path, url: server.url) }
        if let command = server.tokenCommand { return self.command(command, url: server.url) }
        guard let name = server.keyEnvironment else { return nil }
        let variable = KeyVariable(name: name)
        return (try? variable.key()).map { Credential(fixed: $0) } ?? Credential(variable, warn: warn(server.url))
    }

    func of(_ gateway: FirstBackend) -> Credential? {
        if let path = gateway.tokenFile { return file(path, url: gateway.url) }
        if let command = gateway.tokenCommand { return self.command(command, url: gateway.url) }
        guard let client = gateway.token else { return nil }
        return Credential(IssuedToken(token(client)), warn: warn(gateway.url))
    }

    private func token(_ client: TokenClientConfiguration) -> ClientToken {
        var services = GlobusServices()
        if let url = client.authURL { services.auth = url.withoutTrailingSlashes }
        var web = WebClientSettings()
        web.nodeProxy = proxy
        let secret = SecretSource(file: client.secretFile, environment: client.secretEnvironment)
        return ClientToken(
            client: ConfidentialClient(clientID: client.clientID, secret: secret.read), scope: client.scope,
            resourceServer: TokenClientConfiguration.resourceServer(ofScope: client.scope) ?? "", services: services,
            web: WebClient(web), jitter: RetryJitter(seed: UInt64.random(in: 0 ... .max)))
    }

    private func file(_ path: String, url: String) -> Credential {
        let file = TokenFile(path: path)
        return Credential(file, first: try? file.readNow(), warn: warn(url))
    }

    private func command(_ command: TokenCommandConfiguration, url: String) -> Credential {
        let log = log
        let origin = TokenProgram(
            command.arguments, lifetimeSeconds: command.seconds, secretVariables: command.environment
        ) { log.info($0) }
        return Credential(origin, warn: warn(url))
    }

    private func warn(_ url: String) -> @Sendable (String) -> Void {
        let log = log
        return { log.warnThrottled("token of \(url)", "no new token for \(url): \($0)") }
    }
}

/// A key in an environment variable.
private struct KeyVariable: TokenOrigin {
    let name: String
    let refusalPause: UInt64 = 0

    func key() throws(TokenFailure) -> String {
        guard let value = Environment.value(name) else { throw TokenFailure("the environment variable \(name) is not set") }
        return try BearerToken.trimmed(Array(value.utf8), from: "the environment variable \(name)")
    }

    func read(refused: String?) async throws(TokenFailure) -> TokenReading { TokenReading(token: try key(), renewAfter: 0) }
}
