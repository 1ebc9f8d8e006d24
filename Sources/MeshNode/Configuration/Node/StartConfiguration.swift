import Gossip
import Routing

/// `start` of a model: how it is started where it does not run, and for whom.
extension Starter.Settings: ConfigurationSection {
    static var initial: Self { Self() }

    mutating func visit(_ table: SettingsTable) {
        table.order(first: ["command", "commandEnvironment"])
        table.list("command", &command, atLeast: 1, atMost: 64, Self.argument)
        table.written(if: true).list("sites", &sites, atMost: StartOffer.sitesAllowed, unique: true) {
            $0.holds(StartOffer.any) ? StartOffer.any : $0.label()
        }
        table.list("groups", &groups, atMost: 64) { $0.group() }
        table.number("nodeHoursPerDay", &nodeHoursPerDay, in: 0...1_000_000)
        table.number("nodeHours", &nodeHours, in: 0...1_000_000)
        table.seconds("expectedSeconds", &expectedSeconds, in: 1...604_800)
        table.seconds("walltimeSeconds", &walltimeSeconds, in: FirstBackend.walltimeSecondsAllowed)
        table.flag("keep", &isKept)
        table.list("stop", &stop, atLeast: 1, atMost: 64, Self.argument)
        table.seconds("idleSeconds", &idleSeconds, in: 1...2_592_000)
        table.list("commandEnvironment", &commandEnvironment, atMost: 64) { $0.environmentVariable() }
        guard let fields = table.reading else { return }
        for (one, other) in [("stop", "idleSeconds"), ("idleSeconds", "stop")]
        where fields[one].isPresent && !fields[other].isPresent {
            fields[one].fail("stands without \(other); allowed: both or neither")
        }
        if fields["commandEnvironment"].isPresent, command == nil, stop == nil {
            fields["commandEnvironment"].fail("stands without command and stop; allowed: beside one of them")
        }
    }

    /// Checks the settings of a model that nothing but a command starts.
    static func checkCommand(_ fields: ConfigurationFields) {
        guard !fields["command"].isPresent else { return }
        for key in ["keep", "stop"] where fields[key].isPresent {
            fields[key].fail("stands without command, and nothing else starts this model; allowed: beside a command")
        }
    }

    private static func argument(_ cursor: ConfigurationCursor) -> String {
        cursor.string(length: 1...4096, allowed: "a program or one of its arguments")
    }
}

extension ModelConfiguration {
    /// A model behind Globus Compute or a FIRST gateway starts by its first request, which its site's own users may always make; another
    /// server is somebody's to start, unless a command is given.
    var starter: Starter? {
        if backend.startsByRequest { return Starter(start ?? Starter.Settings(), isConfigured: start != nil) }
        return start.flatMap { $0.command == nil ? nil : Starter($0) }
    }
}

extension BackendConfiguration {
    /// A first request makes a scheduler start what is behind it.
    var startsByRequest: Bool {
        switch self {
        case .globusCompute, .first: true
        case .openAI, .simulated: false
        }
    }
}

extension Topology.Backend {
    var startsByRequest: Bool {
        switch self {
        case .given(let backend): backend.startsByRequest
        case .emulatedGlobus: true
        case .simulated: false
        }
    }
}
