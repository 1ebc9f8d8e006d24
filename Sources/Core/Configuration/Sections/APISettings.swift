import Base
import Storage

/// Addresses to listen on.
package struct ListenConfiguration: Equatable, Sendable {
    package var api: ListenAddress
    package var mesh: ListenAddress
    /// A separate address for `/mesh/*`, the console and `/metrics`, if they are not served on the API port.
    package var admin: ListenAddress?

    package init(api: ListenAddress, mesh: ListenAddress, admin: ListenAddress? = nil) {
        self.api = api
        self.mesh = mesh
        self.admin = admin
    }
}

extension ListenConfiguration {
    /// Bearer tokens must not cross a network in the clear, so plain HTTP stays on loopback or behind declared proxies.
    package mutating func visit(_ table: SettingsTable, isProtected: Bool, advertise: AdvertiseConfiguration) {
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
                "found \(fields["mesh"].found), which other nodes cannot connect to; set `advertise.mesh` to a reachable address"
            )
        }
        if api.isWildcard && advertise.api == nil {
            fields["api"].fail(
                "found \(fields["api"].found), which clients cannot connect to; set `advertise.api` to a reachable address")
        }
        let addressFields = [fields["api"], fields["mesh"], fields["admin"]]
        let used = UniqueNames()
        for (field, address) in zip(addressFields, [api, mesh, admin ?? .loopback]) where address.port > 0 {
            used.claim(address.description, by: field)
        }
    }
}

/// The advertised URLs, if they differ from the listen addresses.
package struct AdvertiseConfiguration: Equatable, Sendable {
    package var api: String?
    package var mesh: String?
}

extension AdvertiseConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "The addresses that clients and other nodes are given."

    package mutating func visit(_ table: SettingsTable) {
        table.text("api", &api) { $0.webAddress(allowsPath: false) }
        table.text("mesh", &mesh) { $0.webAddress(schemes: ["https"], allowsPath: false) }
    }
}

/// The origins whose pages may call this node from a browser (CORS: the Fetch standard, §3.3).
///
/// Browser credentials such as cookies are never allowed: a page must send its token explicitly.
package struct CrossOriginPolicy: Sendable, Equatable {
    /// Origins as browsers send them, such as `https://chat.example.org`; `*` allows all.
    package var origins: [String]

    package init(origins: [String] = []) { self.origins = origins }

    /// How long a browser may cache a preflight response. This is Chromium's maximum.
    package static let maxAgeSeconds = 7200

    /// The `Access-Control-Allow-Origin` value for an origin; nil if the origin is not allowed.
    package func allowed(_ origin: String) -> String? {
        origins.contains("*") ? "*" : origins.contains(origin) ? origin : nil
    }
}

/// The `cors` section.
extension CrossOriginPolicy: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "Pages that may call this node from a browser."

    package mutating func visit(_ table: SettingsTable) {
        table.list("origins", &origins, atMost: 64) { origin in
            let text = origin.string(
                length: 1...256, allowed: "an origin such as https://chat.example.org, without a path, or *",
                where: { Self.origin($0) != nil })
            return Self.origin(text) ?? ""
        }
    }

    /// Normalizes an origin as browsers send it (RFC 6454 §6.2), without its scheme's default port; nil if invalid. Desktop applications use
    /// their own schemes, such as `app://obsidian.md`.
    private static func origin(_ text: String) -> String? {
        if text == "*" { return text }
        let text = text.lowercased()
        if let address = WebAddress(text) {
            return address.isOrigin ? address.origin : nil
        }
        let parts = text.split(separator: "://", omittingEmptySubsequences: false)
        guard parts.count == 2, !["http", "https", ""].contains(parts[0]), !parts[1].isEmpty,
            (parts[0] + parts[1]).utf8.allSatisfy({
                (97...122).contains($0) || (48...57).contains($0) || "-.+_:".utf8.contains($0)
            })
        else { return nil }
        return text
    }
}

/// Limits on the responses cached for retries. The cache is in memory only.
package struct IdempotencySettings: Sendable, Equatable {
    /// How long a response is cached after it completes; 0 ignores `Idempotency-Key`.
    package var keptSeconds = 600
    /// How long a request keeps running with no client waiting. Disconnected clients usually return within seconds.
    package var patienceSeconds = 30
    /// Maximum total size of cached responses.
    package var keptBytes = 134_217_728
    /// Maximum size of one user's responses; the oldest are evicted. A larger response is not cached.
    package var bytesPerUser = 8_388_608
    /// Maximum number of responses per user, including those in flight.
    package var countPerUser = 100

    package init() {}
}

extension IdempotencySettings: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "Answers held for retries with the same Idempotency-Key, in memory alone."

    package mutating func visit(_ table: SettingsTable) {
        table.integer("keptSeconds", &keptSeconds, in: 0...86_400)
        table.integer("patienceSeconds", &patienceSeconds, in: 0...3600)
        table.integer("keptBytes", &keptBytes, in: 1_048_576...1_099_511_627_776)
        table.integer("bytesPerUser", &bytesPerUser, in: 65_536...1_073_741_824)
        table.integer("countPerUser", &countPerUser, in: 1...10_000)
    }
}

/// Whether responses are stored for users who ask for it, and the storage limits.
package struct ResponseConfiguration: Equatable, Sendable {
    /// If false, no conversation content is written to disk.
    package var store = false
    /// Whether a response is stored unless its request says `store: false`, as at OpenAI.
    package var storeByDefault = false
    package var keptDays = 30
    package var countPerUser = 1000
    package var bytesPerUser = 67_108_864
    /// Maximum number of a user's background responses that have not ended.
    package var backgroundPerUser = 20
    /// Maximum total size for all users.
    var keptBytes = 4_294_967_296

    /// The store's limits; nil if storage is off.
    package var storeLimits: ResponseStore.Limits? {
        guard store else { return nil }
        return ResponseStore.Limits(
            days: keptDays, countPerUser: countPerUser, bytesPerUser: bytesPerUser, bytes: keptBytes)
    }
}

extension ResponseConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "Responses that the node stores for its users. See \(ManualPage.compatibility)."

    package mutating func visit(_ table: SettingsTable) {
        table.boolean("store", &store)
        table.written(if: storeByDefault).boolean("storeByDefault", &storeByDefault)
        table.integer("keptDays", &keptDays, in: 1...3650)
        table.integer("countPerUser", &countPerUser, in: 1...1_000_000)
        table.integer("bytesPerUser", &bytesPerUser, in: 65_536...1_099_511_627_776)
        table.integer("keptBytes", &keptBytes, in: 1_048_576...1_099_511_627_776)
        table.written(if: backgroundPerUser != Self().backgroundPerUser).integer(
            "backgroundPerUser", &backgroundPerUser, in: 1...1000)
        if storeByDefault, !store { table.reading?["storeByDefault"].fail("it has no effect without `store: true`") }
    }
}

/// The `clusters` section: aliases for sites in FIRST's URLs.
package struct ClusterNames: Equatable, Sendable {
    /// Maps each alias to its site.
    package var sites: [String: String] = [:]
}

extension ClusterNames: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "The sites' names as clusters of FIRST. See \(ManualPage.movingFromFIRST)."

    package mutating func visit(_ table: SettingsTable) {
        let names = table.keys(sites.keys.sorted(), atMost: 64, "names") { name in
            // `v1` and `api` are reserved: they start paths that name no cluster.
            if Names.isLabel(name), !["v1", "api"].contains(name) { return nil }
            return "has an invalid cluster name; allowed: a name such as sophia (a-z, 0-9, and - inside)"
        }
        for name in names { table.text(name, &sites[name, default: ""]) { $0.label() } }
    }
}
