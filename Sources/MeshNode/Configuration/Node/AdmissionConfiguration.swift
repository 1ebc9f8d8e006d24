import Routing

/// How many requests of a model run and wait, and in what order they do.
struct AdmissionConfiguration: Equatable, Sendable {
    /// Requests that wait for a slot, and the longest wait; nil: as `limits` says for every model.
    var queueRequests: Int?
    var queueSeconds: Double?
    /// Of all tokens, what batch requests get while interactive ones wait.
    var batchShare: Double?
    /// Whether the number of requests at once is found from the time to their first token; nil: where it is not told.
    var feedback: Bool?
    /// The most that may be found, where neither `slots` nor the server says how many there are.
    var mostSlots: Int?
}

extension AdmissionConfiguration: ConfigurationSection {
    static var initial: Self { Self() }

    mutating func visit(_ table: SettingsTable) {
        table.integer("queueRequests", &queueRequests, in: LimitConfiguration.queueRequestsAllowed)
        table.seconds("queueSeconds", &queueSeconds, in: LimitConfiguration.queueSecondsAllowed)
        table.number("batchShare", &batchShare, in: 0...0.9)
        table.boolean("feedback", &feedback)
        table.integer("mostSlots", &mostSlots, in: 1...100_000)
    }
}

extension Gate.Settings {
    /// - Parameter measures: its answers come straight from a server, so that the time to the first token tells how busy that is.
    init(_ admission: AdmissionConfiguration, _ limits: LimitConfiguration, measures: Bool = false) {
        self.init()
        queueLimit = admission.queueRequests ?? limits.queueRequests
        queueNanoseconds = nanoseconds(admission.queueSeconds ?? limits.queueSeconds)
        batchShare = admission.batchShare ?? batchShare
        mostSlots = admission.mostSlots ?? mostSlots
        switch admission.feedback {
        case true?: feedback = .on
        case false?: feedback = .off
        case nil: feedback = measures ? .whereUnknown : .off
        }
    }
}
