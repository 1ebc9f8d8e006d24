import Base
import Gossip

/// How and for whom a site starts one of its models, and when it stops it.
public struct StartSettings: Sendable, Equatable {
    /// The command that starts the model, run without a shell. If nil, a first request starts it, as behind Globus Compute.
    public var command: [String]?
    /// Environment variables passed to `command` and `stop` even though they contain secrets.
    public var commandEnvironment: [String] = []
    /// Other sites whose users may start the model, as in `StartOffer.sites`.
    public var sites: [String] = []
    /// Group UUIDs. Such a user must be in one of them; if empty, any user qualifies.
    public var groups: [String] = []
    /// Daily budget of node-hours for starts by other sites; nil means unlimited.
    public var nodeHoursPerDay: Double?
    /// The same in GPU-hours, for a model that runs as jobs.
    public var gpuHoursPerDay: Double?
    /// Node-hours charged for one start.
    public var nodeHours = 1.0
    /// Expected seconds from a start to the first response, used until a start has been measured; nil if unknown.
    public var expectedSeconds: Double?
    /// Seconds that the model runs before its scheduler ends it; nil if unknown.
    public var walltimeSeconds: Double?
    /// Whether the model is kept running: started automatically when found stopped, and never released.
    public var isKept = false
    /// The command that stops the model, run without a shell. If nil, the model is never released.
    public var stop: [String]?
    /// The model is released after this many seconds without a request.
    public var idleSeconds: Double?

    public init() {}

    /// Why a user of another site may not start the model; nil if they may.
    public func refusal(of user: UserIdentity?, from site: String) -> String? {
        guard isFor(site) else { return "it is not started for users of \(site)" }
        return admits(user, from: site) ? nil : "it is started only for members of certain groups"
    }

    package func admits(_ user: UserIdentity?, from site: String) -> Bool {
        isFor(site) && (groups.isEmpty || groups.contains { user?.groups.contains($0) == true })
    }

    private func isFor(_ site: String) -> Bool { StartOffer(sites: sites, seconds: 0).isFor(site) }
}
