/// Addresses to listen on.
struct ListenConfiguration: Equatable, Sendable {
    var api: ListenAddress
    var mesh: ListenAddress
    /// Where `/mesh/*`, the console and `/metrics` are served, if apart from the API.
    var admin: ListenAddress?
}

extension ListenConfiguration {
    /// Bearer tokens must not cross a network in the clear, so plain HTTP stays on loopback or behind declared proxies.
    mutating func visit(_ table: SettingsTable, isProtected: Bool, advertise: AdvertiseConfiguration) {
        table.text("api", &api) { $0.listenAddress() }
        table.text("mesh", &mesh) { $0.listenAddress() }
        table.text("admin", &admin) { $0.listenAddress() }
        guard let fields = table.reading else { return }
        for (field, address) in [(fields["api"], api), (fields["admin"], admin ?? .loopback)]
        where !isProtected && !address.isLoopback {
            field.fail(
                "found \(field.found), where tokens would cross the network in the clear; allowed: a loopback address "
                    + "such as 127.0.0.1, or a certificate in `tls`, or the proxies in front of it in `trustedProxies`")
        }
        if mesh.isWildcard && advertise.mesh == nil {
            fields["mesh"].fail(
                "found \(fields["mesh"].found), which nobody can dial; say in `advertise.mesh` where others can")
        }
        if api.isWildcard && advertise.api == nil {
            fields["api"].fail(
                "found \(fields["api"].found), which nobody can call; say in `advertise.api` where others can")
        }
        let given = [fields["api"], fields["mesh"], fields["admin"]]
        let used = UniqueNames()
        for (field, address) in zip(given, [api, mesh, admin ?? .loopback]) where address.port > 0 {
            used.claim(address.description, by: field)
        }
    }
}

/// The URLs that others are told, where they differ from the addresses listened on.
struct AdvertiseConfiguration: Equatable, Sendable {
    var api: String?
    var mesh: String?
}

extension AdvertiseConfiguration: ConfigurationSection {
    static var initial: Self { Self() }
    static let comment = "What others are told, where it differs."

    mutating func visit(_ table: SettingsTable) {
        table.text("api", &api) { $0.webAddress(allowsPath: false) }
        table.text("mesh", &mesh) { $0.webAddress(schemes: ["https"], allowsPath: false) }
    }
}
