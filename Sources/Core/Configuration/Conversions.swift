import Glibc
import Globus
import Gossip
import OperatingSystem
import Transport

extension LogLevel {
    package init(_ level: LogConfiguration.Level) {
        switch level {
        case .debug: self = .debug
        case .info: self = .info
        case .warning: self = .warning
        case .error: self = .error
        }
    }
}

extension ListenAddress {
    package var socketAddress: SocketAddress {
        get throws(TransportError) {
            guard let found = SocketAddress(literal: address, port: UInt16(port)) else {
                throw TransportError(.system, "\(address) is not an IP address")
            }
            return found
        }
    }
}

extension GlobusServicesConfiguration {
    /// The hosted Globus services, with any configured overrides.
    package var services: GlobusServices {
        var services = GlobusServices()
        if let auth { services.auth = auth }
        if let groups { services.groups = groups }
        if let compute { services.compute = compute }
        return services
    }

    /// - Parameter nodeProxy: used if these services have no proxy of their own.
    package func webSettings(_ nodeProxy: HTTPProxy?) -> WebClientSettings {
        var settings = WebClientSettings()
        settings.caFile = caFile
        settings.proxy = proxy
        settings.nodeProxy = nodeProxy
        settings.noProxy = noProxy.isEmpty ? nil : noProxy.joined(separator: ",")
        // The first submission to an endpoint may take seconds, and must not delay submissions to other endpoints.
        settings.connectionsPerHost = 16
        settings.userAgent = "meshnode/\(Version.text)"
        return settings
    }
}

extension TLSContext {
    /// For calls to servers whose certificates come from `caFile`, or from the system's authorities.
    package static func client(caFile: String?) throws(CommandFailure) -> TLSContext {
        try orFail { try TLSContext(TLSContext.Settings(role: .client, verification: .authorities(file: caFile))) }
    }
}

extension String {
    /// Strips from a server's URL or path the `/v1` suffix, which requests supply, or a route that was pasted with it.
    package var withoutRoute: String {
        let routes = [
            "/v1/chat/completions", "/chat/completions", "/v1/completions", "/v1/embeddings", "/v1/models", "/v1/messages",
            "/v1/responses", "/v1",
        ]
        return String(dropLast(routes.first(where: hasSuffix)?.count ?? 0))
    }
}

extension WebAddress {
    /// Whether the host is a loopback address or `localhost`.
    package var isLoopback: Bool {
        host.lowercased() == "localhost" || ListenAddress(address: host, port: port).isLoopback
    }

    /// Whether the URL has no path.
    package var isOrigin: Bool { path.isEmpty || path == "/" }

    /// Scheme, host and port in normalized form, for comparison. The path is omitted.
    package var origin: String {
        let name = host.contains(":") ? "[\(host.lowercased())]" : host.lowercased()
        return port == (scheme == "https" ? 443 : 80) ? "\(scheme)://\(name)" : "\(scheme)://\(name):\(port)"
    }
}

extension NodeConfiguration {
    /// The API's URL as far as the file tells it. Only a running node knows a port that the kernel or systemd chose.
    package var apiURL: String { advertise.api ?? "\(tls == nil ? "http" : "https")://\(listen.api)" }

    /// The advertised hosts, and the addresses at which the node listens.
    package var hostNames: [String] {
        [advertise.api, advertise.mesh].compactMap { $0.flatMap { WebAddress($0)?.host } }
            + [listen.api, listen.mesh].filter { !$0.isWildcard }.map(\.address)
    }
}
