import Gossip

/// One site that serves its own users from one job that never ends. Models are loaded in the order in which they are asked for, and the least
/// recently used make room once they are idle. Its GPUs are one pool, without the losses of packing.
struct PlainSwapper {
    private struct Loaded {
        let model: Int
        let readyAt: Double
        /// When its last request ends.
        var usedUntil: Double
    }

    private let study: SharingStudy
    private let site: Int
    private var random: SeededGenerator
    private var loaded: [Loaded] = []
    private var waiting: [SharingStudy.Request] = []
    private var outcome = SharingStudy.Outcome()

    init(_ study: SharingStudy, site: Int, seed: UInt64) {
        self.study = study
        self.site = site
        random = SeededGenerator(seed: mix64(seed) &+ UInt64(site))
    }

    mutating func run(_ requests: [SharingStudy.Request]) -> SharingStudy.Outcome {
        var arriving = requests[...]
        var now = -ScalingStudy.warmUpSeconds
        while !arriving.isEmpty || !waiting.isEmpty {
            now += SharingStudy.tickSeconds
            let arrived = arriving.prefix { $0.at <= now }
            arriving = arriving.dropFirst(arrived.count)
            waiting = (waiting + arrived).filter { !begin($0, now: now) }
            while let next = waiting.first(where: { index(of: $0.model) == nil }), load(next.model, now: now) {}
        }
        outcome.nodeHours = study.federation.hours
        return outcome
    }

    private func index(of model: Int) -> Int? { loaded.firstIndex { $0.model == model } }

    private mutating func begin(_ request: SharingStudy.Request, now: Double) -> Bool {
        guard let index = index(of: request.model), loaded[index].readyAt <= now else { return false }
        let beganAt = max(request.at, loaded[index].readyAt)
        if request.at >= 0, beganAt > request.at { outcome.waits.append(Float(beganAt - request.at)) }
        loaded[index].usedUntil = max(loaded[index].usedUntil, beganAt + request.seconds)
        return true
    }

    private mutating func load(_ model: Int, now: Double) -> Bool {
        var missing = loaded.reduce(study.gpus(of: model)) { $0 + study.gpus(of: $1.model) } - Double(study.gpusPerJob)
        var victims: Set<Int> = []
        for idle in loaded.filter({ $0.usedUntil < now }).sorted(by: { $0.usedUntil < $1.usedUntil }) where missing > 0 {
            victims.insert(idle.model)
            missing -= study.gpus(of: idle.model)
        }
        guard missing <= 0 else { return false }
        loaded.removeAll { victims.contains($0.model) }
        let readyAt = now + random.within(study.federation.sites[site].loadSeconds)
        loaded.append(Loaded(model: model, readyAt: readyAt, usedUntil: readyAt))
        if now >= 0 { outcome.loads += 1 }
        return true
    }
}
