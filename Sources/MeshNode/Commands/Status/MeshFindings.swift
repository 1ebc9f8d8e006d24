/// What is wrong in a federation, as one node sees it: the worst first.
struct MeshFindings {
    let mesh: TopologyAnswer
    let catalog: CatalogAnswer
    let health: HealthAnswer
    /// Seconds since 1970, by the clock of the node that was asked.
    let now: Int64

    /// Certificates renew themselves at half of their life, which is days: one that ends so soon did not.
    private static let certificateSeconds: (few: Int64, tooFew: Int64) = (48 * 3600, 12 * 3600)
    /// Half around the earth and back takes less (200 ms in glass).
    private static let slowMilliseconds = 250.0
    /// What waits longer is waited for by people.
    private static let globusSeconds = 30.0
    /// Written within seconds, where the disk is well.
    private static let heldEntries = 1000

    var all: [Finding] {
        let found = nodes + links + certificates + models + machines + lostClocks + versions
        return found.filter { $0.level == .fail } + found.filter { $0.level != .fail }
    }

    private struct Place {
        let site: TopologyAnswer.Site
        let node: TopologyAnswer.Node
        var name: String { "\(site.site)/\(node.node)" }
        var isThere: Bool { node.state == "alive" || node.state == "suspect" }
    }

    private var places: [Place] { mesh.sites.flatMap { site in site.nodes.map { Place(site: site, node: $0) } } }

    // MARK: Nodes and links

    private var nodes: [Finding] {
        func about(_ level: Finding.Level, _ what: String, _ advice: String, where fits: (Place) -> Bool) -> [Finding] {
            let names = places.filter(fits).map(\.name)
            return names.isEmpty
                ? [] : [Finding(level: level, name: "node", what: "\(names.listed) \(names.are) \(what)", advice: advice)]
        }
        return about(.fail, "dead", "requests go elsewhere; see whether the machine and meshnode run there") {
            $0.node.state == "dead"
        }
            + about(.fail, "unreachable", "requests go elsewhere; look at the network between: meshnode doctor") {
                $0.node.state == "unreachable"
            }
            + about(.warn, "late to answer", "within seconds it is back, or out") { $0.node.state == "suspect" }
            + about(.warn, "draining", "no requests are sent there until: meshnode undrain") { $0.node.draining }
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
            guard let text = place.node.certificateExpires, let end = Lifetime.seconds(ofMoment: text),
                end - now < Self.certificateSeconds.few
            else { return nil }
            let left = end > now ? "ends in \(Lifetime.text(seconds: end - now))" : "has ended"
            return Finding(
                level: end - now < Self.certificateSeconds.tooFew ? .fail : .warn, name: "certificate",
                what: "that of \(place.name) \(left)",
                advice: "see that a registration authority is up, then: meshnode federation renew")
        }
    }

    // MARK: Models

    private var models: [Finding] {
        let there = Set(places.filter(\.isThere).map(\.name))
        return catalog.models.flatMap { model -> [Finding] in
            let states = Set(model.sites.map(\.state))
            let isHad = !states.isDisjoint(with: ["running", "starting", "queued", "stopped"])
            // What a dead node had is not broken by itself.
            let broken = model.sites.filter {
                ["failed", "offline", "disconnected"].contains($0.state) && there.contains("\($0.site)/\($0.node)")
            }
            var found = broken.map { site in
                let why = site.stateReason.map { ": \($0)" } ?? ""
                return Finding(
                    level: isHad ? .warn : .fail, name: "backend",
                    what: "\(model.id) is \(site.state) at \(site.site)/\(site.node)\(why)",
                    advice: "look at its server: meshnode doctor on that machine")
            }
            if !isHad {
                found.append(
                    .fail("model", "\(model.id) is to be had nowhere", "requests for it are refused until a site has it"))
            } else if let line = line(for: model.id) {
                found.append(.warn("model", line, "more sites, or more slots at one, would take them"))
            }
            return found
        }
    }

    /// Of a model whose every slot is taken.
    private func line(for id: String) -> String? {
        let running = mesh.sites.flatMap(\.models).filter { $0.id == id && $0.state == "running" }
        func sum(_ number: (TopologyAnswer.Model) -> Int?) -> Int { running.reduce(0) { $0 + (number($1) ?? 0) } }
        let waiting = sum(\.waiting)
        guard waiting > 0, sum(\.running) >= sum(\.slots) else { return nil }
        return "\(id) is full: \(waiting) in line"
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
            if let requests = node.requests, let failures = node.failures, failures > 0 {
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
                            "that of \(node.name) is \(short(ahead.magnitude)) s \(ahead < 0 ? "behind" : "ahead of") this node's",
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
                        "see docs/globus-compute.md on its budget"))
            }
            return found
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
                "clock", "that of \(node) is \(offset) \(seconds < 0 ? "behind" : "ahead"), too far for the mesh",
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
    var are: String { count == 1 ? "is" : "are" }
}
