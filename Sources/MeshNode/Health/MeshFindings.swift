import API
import Base

/// What is wrong in a federation, as one node sees it: the worst first.
struct MeshFindings {
    let mesh: TopologyAnswer
    let catalog: CatalogAnswer
    let health: HealthAnswer
    /// The changes of each node and model, by site, node and model.
    private let history: [[String?]: [StateChange]]
    /// Seconds since 1970, by the clock of the node that was asked.
    private let now: Int64

    init(mesh: TopologyAnswer, catalog: CatalogAnswer, health: HealthAnswer, history: [StateChange] = []) {
        self.mesh = mesh
        self.catalog = catalog
        self.health = health
        self.history = Dictionary(grouping: history) { [$0.site, $0.node, $0.model] }
        now = Timestamp.seconds(mesh.at) ?? 0
    }

    /// Certificates renew themselves at half of their life, which is days: one that ends so soon did not.
    private static let certificateSeconds: (few: Int64, tooFew: Int64) = (48 * 3600, 12 * 3600)
    /// Half around the earth and back takes less (200 ms in glass).
    private static let slowMilliseconds = 250.0
    /// What waits longer is waited for by people.
    private static let globusSeconds = 30.0
    /// Written within seconds, where the disk is well.
    private static let heldEntries = 1000

    var all: [Finding] {
        let found = nodes + forgottenNodes + links + certificates + models + successors + machines + lostClocks + versions
        func harm(_ finding: Finding) -> (Int, Int) { (finding.level == .fail ? 1 : 0, finding.requests ?? 0) }
        return found.sorted { harm($0) > harm($1) }
    }

    /// When a node, or a model there, was last seen to go from working to not working.
    func since(_ site: String, _ node: String, _ model: String? = nil) -> String? {
        history[[site, node, model]]?.reversed().prefix { !["alive", "running", "stopped"].contains($0.state) }.last?.at
    }

    struct Place {
        let site: TopologyAnswer.Site
        let node: TopologyAnswer.Node
        var name: String { "\(site.site)/\(node.node)" }
        var isThere: Bool { node.state == "alive" || node.state == "suspect" }
    }

    var places: [Place] { mesh.sites.flatMap { site in site.nodes.map { Place(site: site, node: $0) } } }

    // MARK: Nodes and links

    private var nodes: [Finding] {
        places.compactMap { place in
            let (site, node) = (place.site.site, place.node.node)
            func finding(_ level: Finding.Level, _ what: String, _ advice: String) -> Finding {
                Finding(level: level, name: "node", what: "\(place.name) is \(what)", advice: advice)
                    .about(site: site, node: node, since: since(site, node), alert: level == .fail ? .nodeLost : nil)
            }
            switch place.node.state {
            case "dead": return finding(.fail, "dead", "see whether the machine and meshnode run there")
            case "unreachable": return finding(.fail, "unreachable", "look at the machine and the network: meshnode doctor")
            case "suspect": return finding(.warn, "late to answer", "within seconds it is back, or out")
            case "alive" where place.node.draining:
                return finding(.warn, "draining", "no requests are sent there until: meshnode undrain")
            default: return nil
            }
        }
    }

    /// Lost nodes that gossip has dropped from its view, or that this node has not seen since its own restart.
    ///
    /// They have no alert: a node that was retired by switching it off looks the same.
    private var forgottenNodes: [Finding] {
        let known = Set(places.map(\.name))
        let lost: Set<String?> = ["unreachable", "dead"]
        return history.values.compactMap { changes -> Finding? in
            guard let last = changes.last, last.model == nil, !known.contains("\(last.site)/\(last.node)"),
                lost.contains(last.state == "gone" ? last.was : last.state),
                let seconds = Timestamp.seconds(last.at), now - seconds < 7 * 86_400
            else { return nil }
            return Finding.warn(
                "node", "\(last.site)/\(last.node) was lost and has not come back",
                "see whether the machine and meshnode run there"
            ).about(site: last.site, node: last.node, since: since(last.site, last.node))
        }.sorted { $0.what < $1.what }
    }

    private var links: [Finding] {
        // Of a node that is away, the link is no news.
        let there = Set(places.filter(\.isThere).map(\.name))
        let down = mesh.links.filter { there.contains($0.to) && $0.state != "up" }.map(\.to)
        var found: [Finding] = []
        if !down.isEmpty {
            found.append(
                .fail(
                    "link", "no link to \(down.listed)", "it is blocked here, or the way is closed: meshnode blocks, doctor")
            )
        }
        // Alive by what others say, and yet not to be asked from here.
        let reached = Set(mesh.links.filter { $0.state == "up" }.map(\.to))
        for node in health.nodes where reached.contains(node.name) && node.clockAheadSeconds == nil {
            guard let problem = node.problem else { continue }
            found.append(
                .warn("link", "\(node.name) does not say how it is: \(problem)", "meshnode doctor tries the way there"))
        }
        for link in mesh.links where link.state == "up" {
            guard let milliseconds = link.rttMilliseconds, milliseconds > Self.slowMilliseconds else { continue }
            found.append(
                .warn(
                    "link", "the link to \(link.to) is slow: \(short(milliseconds)) ms there and back",
                    "look at the network between"))
        }
        return found
    }

    private var certificates: [Finding] {
        places.filter(\.isThere).compactMap { place in
            guard let text = place.node.certificateExpires, let end = Timestamp.seconds(text),
                end - now < Self.certificateSeconds.few
            else { return nil }
            let left = end > now ? "ends in \(Lifetime.text(seconds: end - now))" : "has ended"
            return Finding(
                level: end - now < Self.certificateSeconds.tooFew ? .fail : .warn, name: "certificate",
                what: "the certificate of \(place.name) \(left)",
                advice: "see that a registration authority is up, then: meshnode federation renew"
            ).about(site: place.site.site, node: place.node.node)
        }
    }

    // MARK: Machines

    private var machines: [Finding] {
        health.nodes.flatMap { node -> [Finding] in
            var found: [Finding] = []
            if node.unreachable == true {
                found.append(
                    .fail(
                        "link", "other nodes cannot reach \(node.name), so its models serve its own users only",
                        Reachability.advice))
            }
            if node.isolated == true {
                found.append(
                    .warn(
                        "node", "\(node.name) is isolated: it serves its own users by its own models alone",
                        "when that is over: meshnode isolate --off, at that node"))
            }
            if node.inOutcomes != true, let requests = node.requests, let failures = node.failures, failures > 0 {
                let last = node.lastFailure.map { ": \($0)" } ?? ""
                found.append(
                    Finding(
                        level: failures > requests / 10 ? .fail : .warn, name: "request",
                        what:
                            "\(failures) of \(counted(requests, "request")) at \(node.name) failed in the last 15 minutes\(last)",
                        advice: "each with its reason: meshnode receipts --outcome failed, at that node"))
            }
            if let ahead = node.clockAheadSeconds, ahead.magnitude > Doctor.fewSeconds {
                found.append(
                    Finding(
                        level: ahead.magnitude > Doctor.tooManySeconds ? .fail : .warn, name: "clock",
                        what:
                            "the clock of \(node.name) is \(short(ahead.magnitude)) s \(ahead < 0 ? "behind" : "ahead of") this node's",
                        advice: "set the wrong one right: meshnode doctor"))
            }
            if let free = node.stateFreeBytes, free < Doctor.fewBytes {
                found.append(
                    Finding(
                        level: free < Doctor.tooFewBytes ? .fail : .warn, name: "disk",
                        what: "\(node.name) has \(free >> 20) MiB left for its state", advice: "make room there"))
            }
            if let held = node.heldEntries, held > Self.heldEntries {
                found.append(
                    .warn("disk", "\(node.name) holds \(held) entries that it cannot write", "see its log, and its disk"))
            }
            if let seconds = node.globusQueueSeconds, seconds > Self.globusSeconds {
                found.append(
                    .warn(
                        "globus",
                        "tasks of \(node.name) wait \(short(seconds)) s until they are submitted to Globus Compute",
                        "see docs/globus.md on its rate limit"))
            }
            return found.map { $0.about(site: node.site, node: node.node) }
        }
    }

    /// Clocks so far off that their nodes are missing from the mesh, or find no other.
    private var lostClocks: [Finding] {
        let measured = health.nodes.filter { $0.clockAheadSeconds != nil }.map(\.name)
        let reported = health.nodes.flatMap { $0.wrongClocks ?? [] }.filter {
            measured.count == 1 || !measured.contains($0.node)
        }
        return Dictionary(reported.map { ($0.node, $0.aheadSeconds) }) { $1 }.sorted(by: <).map { node, seconds in
            let offset = Lifetime.text(seconds: Int64(min(seconds.magnitude, 1e12)))
            return .fail(
                "clock", "the clock of \(node) is \(offset) \(seconds < 0 ? "behind" : "ahead"), too far for the mesh",
                "set the wrong one right: timedatectl")
        }
    }

    private var versions: [Finding] {
        let known = places.filter { $0.isThere && $0.node.version != nil }
        let byVersion = Dictionary(grouping: known) { $0.node.version ?? "" }
        guard byVersion.count > 1 else { return [] }
        let parts = byVersion.sorted { $0.key < $1.key }.map { "\($0.key) at \($0.value.map(\.name).listed)" }
        return [.warn("version", "nodes run \(parts.joined(separator: "; "))", "that works; upgrade those that are behind")]
    }
}

extension [String] {
    /// Three names, and how many more there are.
    var listed: String {
        count <= 4 ? joined(separator: ", ") : "\(prefix(3).joined(separator: ", ")) and \(count - 3) more"
    }
}
