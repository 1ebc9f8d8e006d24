import Base
import Gossip
import OperatingSystem
import Selection
import Transport
import Trust

/// Settings for relaying to nodes that cannot accept inbound connections.
package struct RelayConfiguration: Equatable, Sendable {
    /// Maximum number of reverse connections that one node may hold open here.
    package var parkedPerNode = 16
    /// Maximum number of concurrently spliced connections.
    package var splices = 1024
    /// A spliced pair is closed after this long without traffic.
    package var idleSeconds = 300.0

    package static var initial: Self { Self() }
}

extension RelayConfiguration {
    /// - Parameter carrier: nil unless relaying is enabled.
    package static func visit(_ carrier: inout Self?, _ table: SettingsTable) {
        var (settings, isEnabled) = (carrier ?? Self(), carrier != nil)
        let table = table.comment(
            "This node relays connections to nodes that cannot accept any. It cannot read what it relays.")
        table.written(if: isEnabled).object("carrier", .optional) { table in
            table.order(first: ["enabled"])
            table.integer("parkedPerNode", &settings.parkedPerNode, in: 1...256)
            table.integer("splices", &settings.splices, in: 1...100_000)
            table.seconds("idleSeconds", &settings.idleSeconds, in: 1...86_400)
            table.boolean("enabled", &isEnabled)
        }
        carrier = isEnabled ? settings : nil
    }
}

/// The relays of a node that accepts no inbound connections.
package struct OutboundConfiguration: Equatable, Sendable {
    package static let maximumRelays = 8

    /// The mesh addresses of its relays.
    package var carriers: [HostAndPort]
    /// The number of reverse connections held open to each relay.
    package var parkedPerCarrier = 4

    package init(carriers: [HostAndPort], parkedPerCarrier: Int = 4) {
        self.carriers = carriers
        self.parkedPerCarrier = parkedPerCarrier
    }
}

extension OutboundConfiguration {
    /// - Parameter outbound: nil for a node that is reachable at its own address.
    package static func visit(_ outbound: inout Self?, _ table: SettingsTable) {
        var settings = outbound ?? Self(carriers: [])
        table.comment("This node accepts no inbound connections. These carriers relay them.")
            .list("carriers", &settings.carriers, atMost: maximumRelays) { $0.hostAndPort() }
        table.written(if: outbound != nil).integer("parkedPerCarrier", &settings.parkedPerCarrier, in: 1...64)
        guard let fields = table.reading else { return }
        outbound = settings.carriers.isEmpty ? nil : settings
        if outbound == nil, fields["parkedPerCarrier"].isPresent {
            fields["parkedPerCarrier"].fail("is set without carriers; allowed: together with carriers: [\"HOST:PORT\", …]")
        }
        let names = UniqueNames()
        for carrier in settings.carriers { names.claim(carrier.description, by: fields["carriers"]) }
    }
}

/// The HTTP CONNECT proxy for outbound connections.
package struct ProxyConfiguration: Equatable, Sendable {
    package static let maxNoProxyEntries = 256

    /// `http://host:port`.
    package var url: String
    /// Files with user and password for Basic credentials; both or none.
    var userFile: String?
    var passwordFile: String?
    /// The hosts that bypass the proxy; nil for loopback only. Loopback is added to any non-empty list.
    package var noProxy: [String]?

    package init(url: String, userFile: String? = nil, passwordFile: String? = nil, noProxy: [String]? = nil) {
        self.url = url
        self.userFile = userFile
        self.passwordFile = passwordFile
        self.noProxy = noProxy
    }

    /// The hosts that bypass the proxy, including loopback.
    package var bypass: [HTTPProxy.Bypass] {
        guard let noProxy else { return HTTPProxy.Bypass.loopback }
        return noProxy.isEmpty ? [] : HTTPProxy.Bypass.loopback + noProxy.compactMap(HTTPProxy.Bypass.init)
    }

    /// - Throws: exit code 1 if a credentials file is unreadable, or readable by others.
    package func httpProxy() throws(CommandFailure) -> HTTPProxy {
        guard let address = WebAddress(url) else { throw CommandFailure(exitCode: 2, message: "\(url) is not a URL") }
        var credentials: HTTPProxy.Credentials?
        if let userFile, let passwordFile {
            credentials = HTTPProxy.Credentials(user: try secret(userFile), password: try secret(passwordFile))
        }
        return HTTPProxy(
            address: HostAndPort(host: address.host, port: address.port), credentials: credentials, bypass: bypass)
    }

    private func secret(_ path: String) throws(CommandFailure) -> String {
        let text: String
        do throws(TrustError) {
            text = try SecretFile.readText(path)
        } catch { throw CommandFailure(exitCode: 1, message: "the proxy's credentials: \(error)") }
        let line = String(text.prefix { !$0.isNewline })
        guard !line.isEmpty, line.utf8.allSatisfy({ $0 >= 32 && $0 != 127 }) else {
            throw CommandFailure(exitCode: 1, message: "the proxy's credentials: \(path) holds no line of text")
        }
        return line
    }
}

extension ProxyConfiguration: ConfigurationSection {
    package static var initial: Self { Self(url: "") }
    package static let comment = "The proxy for outbound connections."

    package mutating func visit(_ table: SettingsTable) {
        table.text("url", &url) { $0.webAddress(schemes: ["http"], allowsPath: false) }
        table.file("userFile", &userFile)
        table.file("passwordFile", &passwordFile)
        table.list("noProxy", &noProxy, atMost: Self.maxNoProxyEntries) { item in
            item.string(
                length: 1...253, allowed: "a host, a domain such as .lab.gov, or a block such as 10.0.0.0/8",
                where: { HTTPProxy.Bypass($0) != nil })
        }
        guard let fields = table.reading else { return }
        if (userFile == nil) != (passwordFile == nil) {
            fields[userFile == nil ? "userFile" : "passwordFile"].fail(
                "is missing; allowed: userFile and passwordFile together, or neither")
        }
    }
}

/// A link with another federation.
package struct LinkConfiguration: Equatable, Sendable {
    package var link: LinkedFederation
    /// The absolute path of the federation's root certificates in PEM. Reloaded when it changes; the link waits while it is missing.
    package var caFile: String
    /// The mesh addresses of its nodes to query. If empty, only the other side connects.
    package var gateways: [HostAndPort] = []
}

extension LinkConfiguration {
    /// - Parameter own: the name of this node's federation in the file that is read.
    package static func visit(_ links: inout [LinkConfiguration], _ table: SettingsTable, own: ConfigurationCursor?) {
        let names = UniqueNames()
        let initial = Self(link: LinkedFederation(federation: ""), caFile: "")
        let table = table.comment("Other federations: what of ours is offered to them, and what of theirs is taken.")
        table.objects("links", &links, initial: initial, atMost: LinkedFederation.allowed) { item, table in
            item.visit(table)
            guard let field = table.reading?["federation"] else { return }
            names.claim(item.link.federation, by: field)
            if own?.holds(item.link.federation) == true, !item.link.federation.isEmpty {
                field.fail("found \(field.found), which is this node's own; allowed: another's")
            }
        }
    }

    package mutating func visit(_ table: SettingsTable) {
        table.order(first: ["federation", "caFile", "gateways"])
        table.text("federation", &link.federation) { $0.federation() }
        table.written(if: !link.offers.isEmpty || !link.users.isEmpty).object("offers", .optional) { table in
            Self.visitModels("models", &link.offers, table.written(if: true))
            link.users.visitUsers(table)
        }
        Self.visitModels("takes", &link.takes, table)
        table.list("vouches", &link.vouches, atMost: Vouching.maxDomains) { $0.domainOrAny() }
        table.text("caFile", &caFile) { $0.uncheckedFile() }
        table.written(if: true).list("gateways", &gateways, atMost: 16) { $0.hostAndPort() }
    }

    private static func visitModels(_ key: String, _ models: inout [String], _ table: SettingsTable) {
        table.list(key, &models, atMost: LinkedFederation.maxModels, unique: true) {
            $0.holds(LinkedFederation.any) ? LinkedFederation.any : $0.modelName()
        }
    }
}

extension ConfigurationCursor {
    /// The absolute path of a file that need not exist yet.
    func uncheckedFile() -> String {
        let path = string(length: 1...4096, allowed: "the path of a file")
        return path.isEmpty ? "" : resolve(path)
    }

    /// An entry of `start.sites`.
    package func sitePattern() -> String {
        let allowed =
            "a site such as site-a, * for all of this federation, or of a linked one FEDERATION:SITE or FEDERATION:*"
        return string(length: 1...StartOffer.maxSiteBytes, allowed: allowed) { text in
            let parts = text.split(separator: ":", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
            guard let site = parts.last, site == StartOffer.any || Names.isLabel(site) else { return false }
            return parts.dropLast().allSatisfy(Names.isFederation)
        }
    }

    /// A site's name; one of a linked federation is `FEDERATION:SITE`.
    package func siteName() -> String {
        string(length: 1...320, allowed: "a site such as site-a, or of a linked federation FEDERATION:SITE") { text in
            let parts = text.split(separator: ":", omittingEmptySubsequences: false).map(String.init)
            guard let site = parts.last, Names.isLabel(site), parts.count <= 2 else { return false }
            return parts.count == 1
                || parts[0].split(separator: ".", omittingEmptySubsequences: false).allSatisfy { Names.isLabel(String($0)) }
        }
    }
}

/// Overrides for the URLs of the Globus services, and how to connect to them.
package struct GlobusServicesConfiguration: Equatable, Sendable {
    package var auth: String?
    package var groups: String?
    package var compute: String?
    /// Roots for these services' certificates instead of the system's.
    package var caFile: String?
    /// The outbound proxy as `http://host:port`. `noProxy` lists the hosts that bypass it.
    package var proxy: String?
    package var noProxy: [String] = []
}

extension GlobusServicesConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        table.text("auth", &auth) { $0.webAddress(allowsPath: false) }
        table.text("groups", &groups) { $0.webAddress(allowsPath: false) }
        table.text("compute", &compute) { $0.webAddress(allowsPath: false) }
        table.file("caFile", &caFile)
        table.text("proxy", &proxy) { $0.webAddress(schemes: ["http"], allowsPath: false) }
        table.list("noProxy", &noProxy, atMost: 64) {
            $0.string(length: 1...253, allowed: "a host or domain", where: Names.isVisible)
        }
    }
}
