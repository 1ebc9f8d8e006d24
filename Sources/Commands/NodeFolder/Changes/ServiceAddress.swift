import Base
import CommandLine
import Configuration
import OperatingSystem
import Transport

/// A service's address as a person gives it, and the base URLs that it may stand for.
package struct ServiceAddress {
    /// Routes that people copy with an address.
    private static let routes = [
        "/chat/completions", "/completions", "/embeddings", "/models", "/messages", "/responses", "/list-endpoints",
    ]
    /// Where services have OpenAI's routes, if not under `/v1`.
    private static let usualPaths = ["/api", "/api/v1", "/openai/v1"]
    private static let securePorts = [443, 8443]

    /// Without a route or a trailing slash.
    package let url: String
    package let parts: WebAddress
    package let query: SecretQuery?

    package init?(url given: String) {
        let (address, query) = SecretQuery.split(given)
        self.query = query
        let trimmed = address.withoutTrailingSlashes
        guard let path = WebAddress(trimmed)?.path else { return nil }
        url = String(trimmed.dropLast(Self.routes.first(where: path.hasSuffix)?.count ?? 0))
        guard let parts = WebAddress(url) else { return nil }
        self.parts = parts
    }

    /// Also reads an address without a scheme. A key leaves this machine in plain text only if `http://` is written out.
    package static func read(_ source: String, hasKey: Bool) throws(CommandFailure) -> Self {
        let hasScheme = SecretQuery.split(source).address.contains("://")
        let text = hasScheme ? source : "https://\(source)"
        if let address = Self(url: text),
            hasScheme || source.prefix(while: { $0 != "/" }).contains(where: { ".:".contains($0) })
        {
            let mayBePlain = address.parts.isLoopback || !hasKey && address.query == nil
            let isPlain = !hasScheme && !securePorts.contains(address.parts.port) && mayBePlain
            return isPlain ? Self(url: "http://\(source)") ?? address : address
        }
        // Such an address is not quoted, because it may hold a secret.
        guard !source.contains(where: { "@?#".contains($0) }) else {
            throw CommandFailure(
                exitCode: 2,
                message:
                    "add: an address has no user, password, space or fragment: leave that out, and give a key with --key-file"
            )
        }
        throw CommandFailure(
            exitCode: 2, message: "add: found \(Quoting.excerpt(source)); allowed: \(AddOptions.source.summary)")
    }

    /// What may precede `/models`, the likeliest first.
    package var baseURLs: [String] {
        if parts.path.hasSuffix("/v1") || deployment != nil { return [url] }
        return [url + "/v1", url] + (parts.isOrigin ? Self.usualPaths.map { url + $0 } : [])
    }

    /// The one model that an address of Azure's is for.
    package var deployment: String? {
        let segments = parts.path.split(separator: "/").suffix(3)
        return segments.starts(with: ["openai", "deployments"]) ? segments.dropFirst(2).first.map(String.init) : nil
    }

    /// A short name: `example` for `llm.example.ac.uk`. Nil for an IP address and for this machine.
    package var label: String? {
        guard !parts.isLoopback, !HostAndPort.isAddress(parts.host) else { return nil }
        let labels = parts.host.lowercased().split(separator: ".").map(String.init)
        return labels.dropLast().last { !["ac", "co", "com", "edu", "gov", "org"].contains($0) } ?? labels.first
    }
}
