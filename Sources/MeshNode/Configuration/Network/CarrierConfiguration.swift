/// What a node carries for others that cannot take calls.
struct CarrierConfiguration: Equatable, Sendable {
    /// Connections that one node may keep parked here.
    var parkedPerNode = 16
    /// Connections joined at once.
    var splices = 1024
    /// Without a byte for this long a joined pair is closed.
    var idleSeconds = 300.0
}

extension CarrierConfiguration {
    /// - Parameter carrier: nil unless it is enabled.
    static func visit(_ carrier: inout Self?, _ table: SettingsTable) {
        var (own, isEnabled) = (carrier ?? Self(), carrier != nil)
        let table = table.comment("It carries calls to nodes that cannot take them, and reads nothing of what passes.")
        table.written(if: isEnabled).object("carrier", .optional) { table in
            table.order(first: ["enabled"])
            table.integer("parkedPerNode", &own.parkedPerNode, in: 1...256)
            table.integer("splices", &own.splices, in: 1...100_000)
            table.seconds("idleSeconds", &own.idleSeconds, in: 1...86_400)
            table.boolean("enabled", &isEnabled)
        }
        carrier = isEnabled ? own : nil
    }
}

/// A node that takes no calls: who carries them to it.
struct OutboundConfiguration: Equatable, Sendable {
    static let carriersAllowed = 8

    /// Mesh addresses of its carriers.
    var carriers: [HostAndPort]
    /// Connections kept parked at each.
    var parkedPerCarrier = 4
}

extension OutboundConfiguration {
    /// - Parameter outbound: nil for a node that is called at its own address.
    static func visit(_ outbound: inout Self?, _ table: SettingsTable) {
        var own = outbound ?? Self(carriers: [])
        table.comment("It takes no calls: these nodes carry them, over connections that it makes itself.")
            .list("carriers", &own.carriers, atMost: carriersAllowed) { $0.hostAndPort() }
        table.written(if: outbound != nil).integer("parkedPerCarrier", &own.parkedPerCarrier, in: 1...64)
        guard let fields = table.reading else { return }
        outbound = own.carriers.isEmpty ? nil : own
        if outbound == nil, fields["parkedPerCarrier"].isPresent {
            fields["parkedPerCarrier"].fail("stands without carriers; allowed: beside carriers: [\"HOST:PORT\", …]")
        }
        let names = UniqueNames()
        for carrier in own.carriers { names.claim(carrier.description, by: fields["carriers"]) }
    }
}
