/// Says what a request for a model would meet, once all servers that wait have been placed.
struct Forecaster {
    static let inUseByOthers = "its GPUs are in use by models that come first"
    static let tooFewSoundGPUs = "no running job has enough sound GPUs for it"

    private let allocations: [Allocation]
    private let settings: Planner.Settings
    /// The state of the next job, and the time until it can start servers.
    private let jobStatus: Planner.Status
    private let jobSeconds: Double
    private let mayAddJob: Bool
    /// For how long the waiters are expected to keep all GPUs.
    private let backlogSeconds: Double
    private let now: Double
    /// Models of one size share a forecast.
    private var forecasts: [ForecastKey: Forecast] = [:]

    init(_ allocations: [Allocation], jobs: Planner, jobStatus: Planner.Status, backlogSeconds: Double, now: Double) {
        self.allocations = allocations
        self.jobStatus = jobStatus
        self.backlogSeconds = backlogSeconds
        self.now = now
        settings = jobs.settings
        jobSeconds = jobStatus.etaSeconds ?? jobs.startSeconds ?? 0
        mayAddJob = jobs.memory.demanded < jobs.settings.servers.max
    }

    mutating func complete(_ outlook: inout GPUOutlook, for claim: GPUClaim) {
        guard let configured = claim.need else { return }
        let options = StartOptions(claim, need: configured, among: allocations, isExclusive: settings.isExclusive, now: now)
        let need = options.need
        let places = options.places
        guard !places.isEmpty else {
            outlook.obstacle = obstacle(of: claim, options)
            outlook.waitSeconds = Self.coarse(jobSeconds)
            return
        }
        outlook.newestJobAt = places.reduce(-.infinity) { max($0, allocations[$1].run.readyAt ?? $0) }
        outlook.hasOtherGPUs = places.reduce(0) { $0 + allocations[$1].gpuCount } > need.count
        guard !claim.servers.contains(where: \.isPlanned) else { return }
        let key = ForecastKey(need: need, places: places)
        let forecast = forecasts[key] ?? forecast(for: need, at: places)
        forecasts[key] = forecast
        outlook.waitSeconds = Self.coarse(forecast.waitSeconds)
        // A site that may add a job does so once it swaps, and then has room for all.
        if !mayAddJob { outlook.displacedSeconds = Self.coarse(forecast.displacedSeconds) }
        // Guests may well wait for a turn that the site's own users are about to ask for, or for another job.
        let isWorthWaiting = claim.usage.isUsedByOwners(now: now) || mayAddJob
        if !forecast.hasRoomForGuests, !isWorthWaiting { outlook.refusalOfGuests = Self.inUseByOthers }
    }

    private struct ForecastKey: Hashable {
        let need: GPUNeed
        let places: [Int]
    }

    private struct Forecast {
        let waitSeconds: Double
        let displacedSeconds: Double
        let hasRoomForGuests: Bool
    }

    private func forecast(for need: GPUNeed, at places: [Int]) -> Forecast {
        if places.contains(where: { allocations[$0].emptyGPUs >= need.count }) {
            return Forecast(waitSeconds: 0, displacedSeconds: 0, hasRoomForGuests: true)
        }
        let forOwner = allocations.bestVacancy(for: Waiter(model: "", need: need, priority: .own), at: places, now: now)
        let guest = Waiter(model: "", need: need, priority: .guest)
        let victims = forOwner.map { found in found.vacancy.victims.map { allocations[found.place].tenants[$0] } } ?? []
        return Forecast(
            waitSeconds: forOwner?.vacancy.turnSeconds ?? backlogSeconds,
            displacedSeconds: victims.reduce(0) { $0 + $1.reloadSeconds },
            hasRoomForGuests: places.contains { allocations[$0].hasRoomInTime(for: guest, now: now) })
    }

    /// Why a model that no job can start now will not get one either.
    private func obstacle(of claim: GPUClaim, _ options: StartOptions) -> Planner.Status? {
        if settings.isExclusive, !options.defective.isEmpty {
            return Planner.Status(state: .failed, reason: Self.tooFewSoundGPUs)
        }
        if jobStatus.state >= .failed { return jobStatus }
        let current = allocations.filter { $0.job.isPlanned && $0.job.isCurrent(under: settings) }.compactMap(
            \.inventory)
        guard !current.isEmpty, current.allSatisfy({ $0.commands[claim.model] == nil }) else { return nil }
        return Planner.Status(state: .failed, reason: "its job has no command for it: add one to the endpoint's recipe")
    }

    /// Every change of an offer is gossiped.
    private static func coarse(_ seconds: Double) -> Double {
        (seconds / Thresholds.offerStepSeconds).rounded() * Thresholds.offerStepSeconds
    }
}
