import Configuration
import OperatingSystem
import Transport

extension ProxyConfiguration {
    package static let variables = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"]

    /// The outbound proxy from the standard environment variables.
    package static func fromEnvironment() -> ProxyConfiguration? {
        let urls = variables.lazy.compactMap { Environment.value($0) }
        guard let url = urls.first.map(Self.withScheme), let address = WebAddress(url), address.scheme == "http",
            address.isOrigin
        else { return nil }
        let exempt = Environment.value("NO_PROXY") ?? Environment.value("no_proxy") ?? ""
        let hosts = exempt.split(separator: ",").map { $0.filter { !$0.isWhitespace } }.filter {
            HTTPProxy.Bypass($0) != nil
        }
        return ProxyConfiguration(
            url: "http://\(HostAndPort(host: address.host, port: address.port))",
            noProxy: hosts.isEmpty ? nil : Array(hosts.prefix(ProxyConfiguration.maxNoProxyEntries)))
    }

    private static func withScheme(_ url: String) -> String { url.contains("://") ? url : "http://\(url)" }
}
