/// No server stays idle for longer than `maxIdleSeconds` while requests wait longer than it would take to serve them.
struct IdlingRule {
    struct Breach {
        let server: Int
        let idleSince: Double
        let waitBeganAt: Double
        let waitSeconds: Double
    }

    static let maxIdleSeconds = 10.0
    /// A shorter gain is within the error of any estimate.
    static let minGainSeconds = 1.0

    /// Since when each server has been idle, and able to serve.
    private var idleSince: [Double]
    private(set) var breaches: [Breach] = []
    private(set) var checkedWaits = 0

    init(serverCount: Int) { idleSince = Array(repeating: 0, count: serverCount) }

    mutating func noteBusy(_ server: Int, at seconds: Double) { idleSince[server] = seconds }

    /// Judges the time until a server began to read a request.
    ///
    /// - Parameter readingSeconds: how long each server would have taken to read all of its prompt.
    mutating func check(waitFrom start: Double, to end: Double, readingSeconds: [Double]) {
        checkedWaits += 1
        for (server, since) in idleSince.enumerated() where since + Self.maxIdleSeconds < end {
            let gain = end - max(start, since) - readingSeconds[server]
            guard gain > Self.minGainSeconds else { continue }
            breaches.append(Breach(server: server, idleSince: since, waitBeganAt: start, waitSeconds: end - start))
        }
    }
}
