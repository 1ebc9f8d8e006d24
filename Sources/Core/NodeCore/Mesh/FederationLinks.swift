import APITypes
import Base
import CLinux
import Configuration
import Gossip
import OperatingSystem
import Routing
import Selection
import Transport
import Trust

/// Maintains the links with other federations: polls their gateways for their offers, exchanges revocations, and reloads their roots when the files change.
actor FederationLinks {
    nonisolated let loop: Loop
    nonisolated var unownedExecutor: UnownedSerialExecutor { loop.asUnownedSerialExecutor() }

    /// The state of one link.
    private struct State {
        let configured: LinkConfiguration
        var roots: [UInt8] = []
        var nodes: [LinkedNode] = []
        var lastContactAt: UInt64?
        /// Index of the gateway that last responded.
        var gateway = 0
        /// The connection to the last gateway, for early polls. A regular poll dials again, which verifies both certificates.
        var upstream: Upstream?
        var isPolling = false
        /// Why the roots cannot be read, or the last poll failed.
        var problem: LinkStatus.Problem?

        var status: LinkStatus {
            let state: FederationLinkState =
                if lastContactAt != nil {
                    problem == nil ? .up : .suspect
                } else if problem != nil {
                    .down
                } else {
                    configured.gateways.isEmpty ? .passive : .connecting
                }
            return LinkStatus(link: configured.link, state: state, problem: problem)
        }
    }

    private var states: [State]
    private let revocations: LinkedRevocations
    private let links: MeshLinks
    private let mesh: MeshShell
    private let board: LinkBoard
    private let log: Logger
    private lazy var pool = ConnectionPool(loop: loop)
    private lazy var alarm = Alarm(loop: loop)
    private var published: [LinkedNode] = []

    /// A federation is polled at every tick while a request waits for one of its models, and otherwise every three seconds.
    private static let tickNanoseconds: UInt64 = 250_000_000
    private static let ticksPerPoll = 12
    /// How long a response stays valid.
    private static let maxAgeNanoseconds: UInt64 = 20_000_000_000
    private static let timeoutSeconds = 5.0
    private static let maxRootsBytes = 1 << 20

    init(
        _ configured: [LinkConfiguration], revocations: LinkedRevocations, links: MeshLinks, mesh: MeshShell,
        board: LinkBoard,
        log: Logger, loop: Loop
    ) {
        states = configured.map { State(configured: $0) }
        self.revocations = revocations
        self.links = links
        self.mesh = mesh
        self.board = board
        self.log = log
        self.loop = loop
    }

    nonisolated func start() {
        Task(executorPreference: loop) { await self.run() }
    }

    private func run() async {
        guard !states.isEmpty else { return }
        for tick in 0... {
            let isEarly = !tick.isMultiple(of: Self.ticksPerPoll)
            if !isEarly { await readRoots() }
            // Poll each federation separately, so that slow gateways of one do not bring down the link with another.
            for (index, state) in states.enumerated() where !state.configured.gateways.isEmpty && !state.isPolling {
                let isAwaited = board.takePollRequest(for: state.configured.link.federation)
                guard !isEarly || isAwaited && state.problem == nil else { continue }
                if !isEarly { states[index].upstream = nil }
                states[index].isPolling = true
                Task(executorPreference: loop) { await self.pollAndPublish(index) }
            }
            if !isEarly {
                await revocations.exchangeWithNextNodes()
                await publishNodes()
            }
            await alarm.sleep(nanoseconds: Self.tickNanoseconds)
        }
    }

    /// Reloads changed root files. When another federation changes its roots, this site's operator installs the new ones.
    private func readRoots() async {
        for index in states.indices {
            let file = states[index].configured.caFile
            do throws(TrustError) {
                let bytes = try PublicFile.read(file, maximumBytes: Self.maxRootsBytes)
                guard bytes.isEmpty || bytes != states[index].roots else { continue }
                let roots = try Certificate.load(pemFile: file)
                await revocations.link(states[index].configured, roots: roots)
                states[index].roots = bytes
                states[index].problem = nil
            } catch {
                // Roots that were read earlier stay in use.
                if states[index].roots.isEmpty {
                    states[index].problem = .init(
                        "its roots cannot be read: \(error)", advice: "copy that federation's ca.pem to the link's caFile")
                }
                log.warnThrottled(
                    "link roots \(file)", "the link with \(states[index].configured.link.federation) does not work: \(error)"
                )
            }
        }
    }

    private func pollAndPublish(_ index: Int) async {
        await pollGateways(index)
        states[index].isPolling = false
        await publishNodes()
    }

    /// Polls the gateway that last responded, then the others.
    private func pollGateways(_ index: Int) async {
        let configured = states[index].configured
        let federation = configured.link.federation
        guard !states[index].roots.isEmpty else { return }
        var firstProblem: LinkStatus.Problem?
        for step in configured.gateways.indices {
            let gateway = (states[index].gateway + step) % configured.gateways.count
            let address = configured.gateways[gateway].description
            guard let upstream = states[index].upstream ?? links.upstream(at: address) else { continue }
            do throws(TransportError) {
                let list = try await fetchList(of: federation, from: upstream)
                if states[index].lastContactAt == nil { log.info("linked with \(federation) by \(address)") }
                states[index].gateway = gateway
                states[index].upstream = upstream
                states[index].problem = nil
                states[index].lastContactAt = mesh_monotonic_ns()
                states[index].nodes = configured.link.taken(list, now: mesh_monotonic_ns())
                return await revocations.addNodes(at: list.nodes.map(\.mesh), of: federation)
            } catch {
                states[index].upstream = nil
                firstProblem = firstProblem ?? Self.problem(error, at: address)
                log.warnThrottled(
                    "link \(address)", "the gateway \(address) of \(federation) does not answer: \(error.message)")
            }
        }
        states[index].problem = firstProblem
    }

    private func fetchList(of federation: String, from upstream: Upstream) async throws(TransportError) -> LinkList {
        let response = try await pool.request(
            upstream, method: "POST", target: LinkList.path.description, body: [], limit: LinkList.maxBytes,
            deadline: mesh_monotonic_ns() &+ UInt64(Self.timeoutSeconds * 1e9)
        ) { (stream) throws(TransportError) in
            guard (stream.peerIdentity as? NodeID)?.federation == federation else {
                throw TransportError(.tls, "no node of \(federation) answers there")
            }
        }
        guard response.status == 200, let list = LinkList.decode(response.body, of: federation) else {
            throw TransportError(.protocolViolation, "it answered \(response.status), without a valid list of its offers")
        }
        return list
    }

    private static func problem(_ error: TransportError, at address: String) -> LinkStatus.Problem {
        let detail = printable(error.message.utf8)
        // Only OpenSSL's text tells an alert of the other side from a failed check on this side.
        if error.message.contains(" alert ") || error.code == .protocolViolation {
            return .init(
                "\(address) refuses this node: \(detail)",
                advice: "ask its operator to name this federation in links, with its current ca.pem, and not to block it")
        }
        if [.tls, .expired, .revoked].contains(error.code) {
            return .init(
                "this node does not accept \(address): \(detail)",
                advice: "check the link's federation, caFile and gateways, and meshnode blocks")
        }
        return .init(
            "\(address) does not answer: \(detail)",
            advice: "check that its node runs, and that its mesh port is open to this one")
    }

    /// Publishes the linked nodes to routing, dropping those of links that have been silent too long.
    private func publishNodes() async {
        let now = mesh_monotonic_ns()
        for index in states.indices {
            guard let lastContactAt = states[index].lastContactAt, now - lastContactAt > Self.maxAgeNanoseconds else {
                continue
            }
            log.warning("the link with \(states[index].configured.link.federation) is down: no gateway answers")
            states[index].lastContactAt = nil
            states[index].nodes = []
        }
        let nodes = states.flatMap(\.nodes)
        if nodes != published {
            published = nodes
            await mesh.setLinked(nodes)
        }
        board.publish(states.map(\.status))
    }
}
