/// A way to give a waiter its GPUs.
struct Vacancy {
    var gpus: [Int] = []
    /// The indices of the tenants that must go.
    var victims: [Int] = []
    /// Whether the GPUs have room now.
    var isFree = true
    /// The indices of the tenants that stay, and whose load or stop must be over first.
    var blockers: [Int] = []
    /// The time until the last turn is over.
    var turnSeconds = 0.0
    var delaySeconds = 0.0
    var value = 0.0
    /// Whether the waiter has failed on one of the GPUs, so that another job is better.
    var isSuspect = false

    /// The best has the lowest.
    var rank: (Int, Int, Double, Double) { (isSuspect ? 1 : 0, isFree ? 0 : 1, delaySeconds, value) }
}

/// The GPUs of one running shared job, while servers are placed.
struct Allocation {
    let job: Job
    let run: Job.Run
    /// Nil unless the job reports.
    let inventory: JobInventory?
    let gpuCount: Int
    var tenants: [Tenant] = []
    var faults = GPUFaults()
    /// Whether nothing shows that another job would take long to come.
    var isSuccessorNear = false
    /// The share of each GPU that is kept for earlier waiters, so that small servers never starve a large one.
    private var reserved: [Int]
    /// How long the loads of those waiters take on each GPU.
    private var reservedLoadSeconds: [Int: Double] = [:]

    init(_ job: Job, _ run: Job.Run, inventory: JobInventory?, declaredGPUs: Int) {
        self.job = job
        self.run = run
        self.inventory = inventory
        // Not every scheduler hides the GPUs of a host's other jobs.
        gpuCount = max([inventory?.gpus, job.gpus].compactMap(\.self).reduce(declaredGPUs, min), 0)
        reserved = Array(repeating: 0, count: gpuCount)
    }

    var label: String { job.id ?? job.name }
    var held: Int { tenants.reduce(0) { $0 + $1.gpus.count * $1.share } }
    /// Whether it takes new servers.
    var isOpen: Bool { inventory != nil && job.acceptsRequests }

    /// The GPUs that get servers.
    var soundGPUs: [Int] { (0..<gpuCount).filter { faults.leftOut[$0] == nil } }

    /// The number of sound GPUs that nobody has or waits for.
    var emptyGPUs: Int {
        (0..<gpuCount).count { faults.leftOut[$0] == nil && reserved[$0] == 0 && share(of: $0, where: { _ in true }) == 0 }
    }

    /// The GPUs on which a server would fit if only the pinned ones were there.
    func gpusBesidePinned(for need: GPUNeed) -> [Int] {
        soundGPUs.filter { share(of: $0, where: \.isPinned) + need.share <= GPUNeed.whole }
    }

    func fitsBesidePinned(_ need: GPUNeed) -> Bool { gpusBesidePinned(for: need).count >= need.count }

    /// Whether a server does not fit, and would with the GPUs that are left out.
    func lacksSoundGPUs(for need: GPUNeed) -> Bool {
        guard !faults.leftOut.isEmpty else { return false }
        return (1...faults.leftOut.count).contains(need.count - gpusBesidePinned(for: need).count)
    }

    /// Whether a waiter could have its GPUs once all earlier ones have had their turns.
    func hasRoomInTime(for waiter: Waiter, now: Double) -> Bool {
        gpusInTime(for: waiter, now: now).count >= waiter.need.count
    }

    private func gpusInTime(for waiter: Waiter, now: Double) -> [Int] {
        func stays(_ tenant: Tenant) -> Bool {
            tenant.model == waiter.model ? !tenant.isLeaving : !waiter.mayEvict(tenant, now: now)
        }
        return soundGPUs.filter { share(of: $0, where: stays) + waiter.need.share <= GPUNeed.whole }
    }

    private func share(of gpu: Int, where counts: (Tenant) -> Bool) -> Int {
        tenants.reduce(0) { $0 + (counts($1) && $1.gpus.contains(gpu) ? $1.share : 0) }
    }

    // MARK: Finding room

    /// The GPUs that are free soonest, and whose tenants are missed least. Nil if the waiter may not have enough.
    func vacancy(for waiter: Waiter, now: Double) -> Vacancy? {
        let suspects = waiter.history.hasTrouble ? faults.suspects(by: waiter.history, in: self, now: now) : []
        guard !suspects.isEmpty else { return vacancy(for: waiter, among: soundGPUs, now: now) }
        // It avoids as many of the GPUs on which it has failed as leave it enough.
        let possible = gpusInTime(for: waiter, now: now)
        let avoidable = suspects.filter(possible.contains).prefix(max(possible.count - waiter.need.count, 0))
        var allowed = soundGPUs.filter { !avoidable.contains($0) }
        if possible.count - avoidable.count == waiter.need.count {
            let ranked = possible.filter { !suspects.contains($0) } + suspects.filter(possible.contains).reversed()
            allowed = waiter.history.untriedGPUs(waiter.need.count, of: ranked, in: self) ?? allowed
        }
        var found = vacancy(for: waiter, among: allowed, now: now)
        if !waiter.history.justifiesEviction, found?.victims.isEmpty != true {
            found = vacancy(for: waiter, among: soundGPUs, now: now)
        }
        guard var found else { return nil }
        found.isSuspect = waiter.history.justifiesEviction && found.gpus.contains(where: suspects.contains)
        return found
    }

    private func vacancy(for waiter: Waiter, among gpus: [Int], now: Double) -> Vacancy? {
        var vacancy = Vacancy()
        let candidates = candidates(for: waiter, among: gpus)
        for _ in 0..<waiter.need.count {
            let extended = candidates.filter { !vacancy.gpus.contains($0) }
                .compactMap { extend(vacancy, by: $0, for: waiter, now: now) }
                .map { awaitingLoads($0, for: waiter, now: now) }
            guard let best = extended.min(by: { $0.rank < $1.rank }) else { return nil }
            vacancy = best
        }
        vacancy.gpus.sort()
        return vacancy
    }

    /// The fullest GPUs come first, so that others stay free for large models. A pinned share joins other pinned ones, even if that takes an eviction.
    private func candidates(for waiter: Waiter, among allowed: [Int]) -> [Int] {
        let gpus = allowed.map { (gpu: $0, held: share(of: $0) { _ in true }) }
            .sorted { ($1.held, $0.gpu) < ($0.held, $1.gpu) }.map(\.gpu)
        guard waiter.priority == .pinned else { return gpus }
        let room = GPUNeed.whole - waiter.need.share
        let besidePinned = gpus.filter {
            let pinned = share(of: $0, where: \.isPinned)
            return pinned > 0 && pinned + reserved[$0] <= room
        }
        return besidePinned.isEmpty ? gpus : besidePinned
    }

    private func extend(_ vacancy: Vacancy, by gpu: Int, for waiter: Waiter, now: Double) -> Vacancy? {
        var extended = vacancy
        extended.gpus.append(gpu)
        let present = tenants.indices.filter { tenants[$0].gpus.contains(gpu) }
        func shares(_ indices: [Int]) -> Int { indices.reduce(0) { $0 + tenants[$1].share } }
        let room = GPUNeed.whole - reserved[gpu] - waiter.need.share
        guard shares(present) > room else { return extended }

        let staying = present.filter { !tenants[$0].isLeaving && !vacancy.victims.contains($0) }
        let evictable = staying.filter { waiter.mayEvict(tenants[$0], now: now) }
        guard let victims = choose(from: evictable, toFree: shares(staying) - room) else { return nil }
        extended.isFree = false
        extended.victims += victims
        extended.value += victims.reduce(0) { $0 + tenants[$1].value }
        for index in victims + present.filter({ tenants[$0].isLeaving }) {
            extended.turnSeconds = max(extended.turnSeconds, tenants[index].turnSeconds)
            extended.delaySeconds = max(extended.delaySeconds, tenants[index].delaySeconds)
        }
        return extended
    }

    /// Adds the wait for the servers that load or stop on a vacancy's last GPU.
    private func awaitingLoads(_ vacancy: Vacancy, for waiter: Waiter, now: Double) -> Vacancy {
        guard waiter.need.share < GPUNeed.whole, let gpu = vacancy.gpus.last else { return vacancy }
        var vacancy = vacancy
        for index in tenants.indices where tenants[index].blocksLoads && !vacancy.victims.contains(index) {
            let tenant = tenants[index]
            guard tenant.gpus.contains(gpu) else { continue }
            if tenant.load?.mayBeAbandoned == true, !tenant.isLeaving, waiter.mayEvict(tenant, now: now) {
                vacancy.isFree = false
                vacancy.victims.append(index)
                continue
            }
            vacancy.blockers.append(index)
            guard let load = tenant.load else { continue }
            let seconds = load.remainingSeconds + reservedLoadSeconds[gpu, default: 0]
            vacancy.turnSeconds = max(vacancy.turnSeconds, seconds)
            if waiter.isUrgent || load.isOverdue {
                vacancy.delaySeconds = max(vacancy.delaySeconds, seconds + load.lateSeconds)
            }
        }
        return vacancy
    }

    /// The names of the tenants on whose GPUs another one loads.
    var besideLoad: [String] {
        tenants.filter { $0.load?.isExclusive == true }.flatMap { loading in
            tenants.filter { $0.name != loading.name && $0.gpus == loading.gpus }.map(\.name)
        }
    }

    /// Nil if all of them together hold too little.
    private func choose(from evictable: [Int], toFree needed: Int) -> [Int]? {
        let ranked = evictable.map { (rank: (tenants[$0].delaySeconds, tenants[$0].value), index: $0) }.sorted {
            $0.rank < $1.rank
        }
        var victims: [Int] = []
        var freed = 0
        for index in ranked.map(\.index) where freed < needed {
            victims.append(index)
            freed += tenants[index].share
        }
        guard freed >= needed else { return nil }
        // A large victim may have made a small one needless.
        for index in victims.reversed() where freed - tenants[index].share >= needed {
            victims.removeAll { $0 == index }
            freed -= tenants[index].share
        }
        return victims
    }

    /// The tenants that stand between a waiter and the vacancy that is reserved for it.
    func awaitedTenants(of vacancy: Vacancy) -> [Tenant] {
        tenants.indices.filter { tenants[$0].isLeaving || vacancy.blockers.contains($0) }.map { tenants[$0] }
            .filter { $0.gpus.contains(where: vacancy.gpus.contains) }
    }

    /// Keeps GPUs for a waiter that cannot have them yet.
    mutating func reserve(_ vacancy: Vacancy, for waiter: Waiter) {
        for gpu in vacancy.gpus {
            reserved[gpu] += waiter.need.share
            reservedLoadSeconds[gpu, default: 0] += waiter.loadSeconds
        }
        for index in vacancy.victims { tenants[index].isLeaving = true }
    }
}

extension [Allocation] {
    /// Among equals, it is in a job that stays, and in the fullest, so that others can empty.
    func bestVacancy(for waiter: Waiter, at places: [Int], now: Double) -> (place: Int, vacancy: Vacancy)? {
        func preference(_ place: Int) -> (Int, Int) { (self[place].run.needsSuccessor ? 1 : 0, -self[place].held) }
        return places.sorted { preference($0) < preference($1) }
            .compactMap { place in self[place].vacancy(for: waiter, now: now).map { (place: place, vacancy: $0) } }
            .min { $0.vacancy.rank < $1.vacancy.rank }
    }
}
