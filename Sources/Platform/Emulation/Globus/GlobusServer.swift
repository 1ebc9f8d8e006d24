import Base
import CLinux
import Glibc
import Transport
import Trust

/// The complete state of the emulation. Confined to one worker.
final class GlobusServer {
    let settings: GlobusEmulationSettings
    let auth: GlobusAuth
    let compute: GlobusCompute
    let faults = FaultRules()
    let startedAt: UInt64
    var log = RequestLog()

    init(_ emulation: EmulationContext, context: WorkerContext) {
        settings = emulation.settings
        startedAt = emulation.startedAt
        let identifiers = IdentifierGenerator(seed: settings.seed)
        let startTime = emulation.startedAt
        let clock = {
            (
                time: Double(mesh_monotonic_ns() &- startTime) / 1e9,
                now: Double(mesh_realtime_ns()) / 1e9
            )
        }
        auth = GlobusAuth(settings: settings, identifiers: identifiers, now: clock().now)
        let worker = emulation.worker
        compute = GlobusCompute(
            settings: settings, identifiers: identifiers, auth: auth, faults: faults, output: emulation.output, clock: clock,
            schedule: { seconds, body in
                let due = mesh_monotonic_ns() &+ UInt64(seconds * 1e9)
                worker.spawn { context in
                    let alarm = Alarm(loop: context.loop)
                    // The loop's cached time may be stale, so sleep until the real clock reaches the deadline.
                    while true {
                        let now = mesh_monotonic_ns()
                        guard now < due else { break }
                        await alarm.sleep(nanoseconds: due - now)
                    }
                    body(GlobusServer.of(context, emulation).compute)
                }
            },
            dispatch: { body in worker.spawn { context in body(GlobusServer.of(context, emulation).compute) } })
    }

    static func of(_ context: WorkerContext, _ emulation: EmulationContext) -> GlobusServer {
        context.attachment(GlobusServer.self) { GlobusServer(emulation, context: context) }
    }

    /// Handles a request for a known route.
    ///
    /// - Parameter count: set to the number of tasks that the request involved.
    func respond(to route: GlobusRoute, _ request: GlobusRequest, count: inout Int) -> GlobusResponse {
        switch route {
        case .introspect: return auth.introspect(request)
        case .token: return auth.token(request)
        case .revoke: return auth.revoke(request)
        case .authorize: return auth.authorize(request)
        case .userinfo: return auth.userInfo(request)
        case .scopes, .createScope, .updateScope, .createClient: return auth.manage(route, request)
        case .groups: return auth.myGroups(request)
        default: break
        }
        guard let token = auth.token(request.bearer, of: Scopes.computeServer, now: request.now) else {
            return .compute(401, "USER_UNAUTHENTICATED", "Invalid or expired token")
        }
        if let refusal = compute.throttle(token, time: request.time) { return refusal }
        let id = request.segments.count > 2 ? request.segments[2] : ""
        switch route {
        case .version: return compute.version(request)
        case .endpoint: return compute.endpoint(id)
        case .status: return compute.endpointStatus(id)
        case .allowedFunctions: return compute.allowedFunctions(id)
        case .register: return compute.register(request, token)
        case .function: return compute.function(id, token)
        case .deleteFunction: return compute.deleteFunction(id, token)
        case .submit: return compute.submit(request, id, token, count: &count)
        case .batchStatus: return compute.batchStatus(request, token, count: &count)
        case .task: return compute.taskStatus(request, id, token)
        default: return compute.taskGroup(id, token)
        }
    }

    /// The requesting client, if identifiable, and a short prefix of its token's digest.
    func client(_ request: GlobusRequest, _ route: GlobusRoute) -> (client: String?, token: String?) {
        if let bearer = request.bearer {
            return (auth.tokens[bearer]?.client, String(Digest.hex(Digest.sha256(Array(bearer.utf8))).prefix(8)))
        }
        if let (id, _) = GlobusAuth.basic(request.authorization) { return (id, nil) }
        let fields = route == .authorize ? request.query : route.service == "auth" ? Form.read(request.body) : []
        return (fields.first { $0.0 == "client_id" }?.1, nil)
    }
}

extension GlobusServer {
    /// The emulation's own routes, for tests and demonstrations.
    func control(_ request: GlobusRequest) -> GlobusResponse {
        switch (request.method, request.segments) {
        case ("POST", ["emulation", "faults"]): return addFaults(request)
        case ("DELETE", ["emulation", "faults"]):
            faults.clear()
            for endpoint in compute.endpoints.values { compute.setOnline(endpoint, endpoint.settings.isOnline) }
            return .ok(["status": "ok"])
        case ("GET", ["emulation", "log"]):
            return .ok(log.json(since: request.parameter("since").flatMap { Double($0) } ?? -1))
        case ("GET", ["emulation", "state"]): return .ok(state(time: request.time))
        default: return GlobusResponse(404, ["code": "NOT_FOUND", "message": "allowed: /emulation/faults, log, state"])
        }
    }

    private func addFaults(_ request: GlobusRequest) -> GlobusResponse {
        do throws(JSONError) {
            let value = try WireJSON.parseStrictly(request.body)
            var rules: [FaultRule] = []
            var actions: [() -> Void] = []
            // Parse all entries before applying any.
            for (index, item) in (value.items ?? [value]).enumerated() {
                var cursor = try SettingsCursor(item, path: "faults[\(index)]")
                if let action = try action(&cursor) {
                    actions.append(action)
                } else {
                    rules.append(try FaultRule(&cursor))
                }
                try cursor.finish()
            }
            for action in actions { action() }
            guard rules.allSatisfy(faults.add) else { return GlobusResponse(400, ["message": "too many faults"]) }
            return .ok(["status": "ok", "rules": WireValue(faults.rules.count)])
        } catch {
            return GlobusResponse(400, ["code": "BAD_FAULT", "message": .string("line \(error.line): \(error.reason)")])
        }
    }

    /// Parses a fault that takes effect immediately; nil if the entry is a rule.
    private func action(_ cursor: inout SettingsCursor) throws(JSONError) -> (() -> Void)? {
        if let id = try cursor.text("endpoint") {
            guard let endpoint = compute.endpoints[id] else { throw cursor.failure("endpoint", "unknown") }
            let state = try cursor.choice("state", ["online", "offline"])
            guard let state else { throw cursor.failure("state", "is missing: online or offline") }
            return { self.compute.setOnline(endpoint, state == "online") }
        }
        if let token = try cursor.text("revokeToken") { return { self.auth.revoke(token) } }
        if let down = try cursor.texts("down") {
            guard down.allSatisfy({ ["auth", "groups", "compute"].contains($0) }) else {
                throw cursor.failure("down", "allowed: auth, groups, compute")
            }
            return { self.faults.down = Set(down) }
        }
        return nil
    }

    private func state(time: Double) -> WireValue {
        compute.dropOldResults(time: time)
        var counts = ["waiting": 0, "lost": 0, "running": 0, "publishing": 0, "unfetched": 0]
        var processes: [WireValue] = []
        for task in compute.tasks.values {
            switch task.phase {
            case .waiting: counts["waiting", default: 0] += 1
            case .lost: counts["lost", default: 0] += 1
            case .running(let process):
                counts["running", default: 0] += 1
                if let pid = process.pid {
                    processes.append([
                        "pid": WireValue(Int(pid)), "task": .string(task.id), "endpoint": .string(task.endpoint.settings.id),
                    ])
                }
            case .done(_, let visibleAt): counts[time < visibleAt ? "publishing" : "unfetched", default: 0] += 1
            }
        }
        let endpoints: [WireValue] = compute.endpoints.values.sorted { $0.settings.id < $1.settings.id }.map { endpoint in
            [
                "id": .string(endpoint.settings.id), "state": endpoint.isOnline ? "online" : "offline",
                "waiting": WireValue(endpoint.waiting.count), "running": WireValue(endpoint.running),
                "total": WireValue(endpoint.total),
                "userEndpoints": .list(endpoint.processes.map { .literal($0.configuration) }),
            ]
        }
        let clients = compute.rates.sorted { $0.key < $1.key }.map { client, rate in
            WirePair(
                client,
                [
                    "requests": WireValue(rate.total), "throttled": WireValue(rate.refused),
                    "maximumIn10Seconds": WireValue(rate.peakCount),
                ])
        }
        return [
            "emulation": .string(GlobusHandler.name), "time": WireValue(time),
            "tasks": .dictionary(counts.sorted { $0.key < $1.key }.map { WirePair($0.key, WireValue($0.value)) }),
            "processes": .list(processes), "endpoints": .list(endpoints), "clients": .dictionary(clients),
            "functions": WireValue(compute.functions.count), "faults": WireValue(faults.rules.count),
            "down": .list(faults.down.sorted().map { .string($0) }),
        ]
    }
}

/// A log of the most recent requests. It holds no secrets: only a short prefix of each token's digest.
struct RequestLog {
    static let maxEntries = 20_000

    struct Entry {
        /// Seconds since the emulation's start.
        var time: Double
        var route: String
        var client: String?
        /// The first 8 hexadecimal digits of the token's SHA-256.
        var token: String?
        var endpoint: String?
        /// The HTTP status; 0 if the connection was closed without a response.
        var status: Int
        /// Number of tasks submitted or queried.
        var tasks: Int
        /// Whether a fault was injected.
        var isFault: Bool
    }

    private var entries: [Entry] = []
    private var dropped = 0

    mutating func add(_ entry: Entry) {
        if entries.count >= Self.maxEntries {
            entries.removeFirst(Self.maxEntries / 2)
            dropped += Self.maxEntries / 2
        }
        entries.append(entry)
    }

    /// - Parameter since: only later entries are returned; in seconds since the emulation started.
    func json(since: Double) -> WireValue {
        .list(
            entries.enumerated().filter { $0.element.time > since }.map { index, entry in
                [
                    "number": WireValue(dropped + index), "time": WireValue((entry.time * 1000).rounded() / 1000),
                    "route": .string(entry.route), "client": .optional(entry.client), "token": .optional(entry.token),
                    "endpoint": .optional(entry.endpoint), "status": WireValue(entry.status),
                    "tasks": WireValue(entry.tasks), "fault": .bool(entry.isFault),
                ]
            })
    }
}
