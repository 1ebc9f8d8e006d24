import Selection

/// Counts the prompts that a server has been sent and has not confirmed, and those that it has just confirmed.
///
/// A stream's first token confirms its prompt. Without a stream, the server's metrics do. Where nothing can, the server is kept busy.
struct PromptWindow: Sendable {
    struct Prompt {
        let ticket: Int
        let tokens: Double
        let isBulk: Bool
        let isStream: Bool
        /// False if the prompt was not compared with earlier ones, so that most of it may be cached.
        let isCompared: Bool
        let sentAt: Double
        /// The polls that have shown the server at work since the prompt left its queue.
        fileprivate(set) var polls = 0
        /// Whether no other prompt was unread when it was sent.
        fileprivate(set) var wasAlone = false
    }

    /// The latest values of one measurement.
    private struct Samples {
        private(set) var values: [Double] = []
        private var next = 0

        mutating func add(_ value: Double) {
            if values.count < Rules.Window.samples { values.append(value) } else { values[next] = value }
            next = (next + 1) % Rules.Window.samples
        }

        /// Speeds go by this, since most prompts also wait for others.
        var upperQuartile: Double? { values.isEmpty ? nil : values.sorted()[values.count * 3 / 4] }
    }

    /// Oldest first.
    private(set) var unread: [Prompt] = []
    private(set) var unreadTokens = 0.0
    private(set) var unreadLightTokens = 0.0
    private var confirmed: [(at: Double, tokens: Double)] = []
    private var delays = Samples()
    private var speeds = Samples()
    private var longSpeeds = Samples()
    /// The speed of long prompts alone, by which sites are compared. Nil until it is measured.
    private(set) var readingSpeed: Double?
    /// The shortest recent wait of a prompt that was alone, less its reading: the way to the server and back, and one step.
    private var delaySeconds = 0.0
    /// When an answer last confirmed a prompt.
    private var answeredAt = 0.0

    /// The tokens that the server has confirmed in the last half second.
    func confirmedTokens(now: Double) -> Double {
        let since = now - Rules.Window.seconds - delaySeconds
        return confirmed.reduce(0) { $1.at >= since ? $0 + $1.tokens : $0 }
    }

    /// Prompt tokens a second.
    var speed: Double { speeds.upperQuartile ?? Rules.nominalSpeed }

    mutating func add(_ prompt: Prompt) {
        var prompt = prompt
        prompt.wasAlone = unread.isEmpty
        unread.append(prompt)
        unreadTokens += prompt.tokens
        if !prompt.isBulk { unreadLightTokens += prompt.tokens }
    }

    /// Records the first token or the whole answer. Does nothing if the prompt is confirmed already.
    mutating func confirm(_ ticket: Int, now: Double) {
        guard let index = unread.firstIndex(where: { $0.ticket == ticket }) else { return }
        answeredAt = now
        confirm(at: index, isTimed: true, now: now)
    }

    /// Forgets a prompt whose request has ended without an answer.
    mutating func drop(_ ticket: Int) {
        if let index = unread.firstIndex(where: { $0.ticket == ticket }) { remove(at: index) }
    }

    /// Confirms the streams of a server without metrics that has had the time to read them, and answers none.
    mutating func confirmOverdue(now: Double) {
        while let oldest = unread.first {
            let readAt = max(oldest.sentAt, answeredAt) + oldest.tokens / Rules.nominalSpeed
            guard now >= readAt + Rules.Window.silentSeconds else { return }
            confirm(at: 0, isTimed: false, now: now)
        }
    }

    /// Applies a poll. A server begins prompts in the order of arrival, so the newest are those that wait.
    ///
    /// - Parameters:
    ///   - waiting: the length of the server's queue.
    ///   - uncounted: how many of this node's requests exceed those that it runs. vLLM counts none that arrives during a step.
    ///   - hasProgressed: whether it has written tokens since the last poll.
    mutating func onPoll(waiting: Int, uncounted: Int, hasProgressed: Bool, now: Double) {
        let runningCount = unread.count - max(waiting, uncounted)
        for index in unread.indices.dropLast(waiting).reversed() {
            let isRunning = index < runningCount
            let isFirstSign = isRunning && unread[index].polls == 0
            if hasProgressed || isFirstSign { unread[index].polls += 1 }
            let prompt = unread[index]
            let isRead = prompt.polls >= Rules.Window.pollsToConfirm
            let lateSeconds = now - prompt.sentAt - prompt.tokens / Rules.nominalSpeed
            let isOverdue = lateSeconds >= Rules.Window.overdueSeconds
            let isLost = lateSeconds >= Rules.Window.frozenSeconds
            let hasBegun = isOverdue && (isRead || isRunning)
            if isRead, !prompt.isStream {
                confirm(at: index, isTimed: true, now: now)
            } else if hasBegun || isLost {
                confirm(at: index, isTimed: false, now: now)
            }
        }
    }

    /// - Parameter isTimed: whether the server has shown that it has read the prompt by now.
    private mutating func confirm(at index: Int, isTimed: Bool, now: Double) {
        let prompt = remove(at: index)
        let seconds = max(now - prompt.sentAt, .ulpOfOne)
        if isTimed, prompt.isStream || prompt.tokens >= Rules.Window.longPromptTokens {
            let speed = prompt.tokens / seconds
            speeds.add(prompt.isCompared ? speed : min(speed, Rules.nominalSpeed))
        }
        if isTimed, prompt.isCompared, prompt.tokens >= Rules.Window.longPromptTokens {
            longSpeeds.add(prompt.tokens / seconds)
            readingSpeed = longSpeeds.upperQuartile
        }
        if prompt.wasAlone {
            delays.add(min(max(seconds - prompt.tokens / Rules.nominalSpeed, 0), Rules.Window.silentSeconds))
        }
        if let newest = confirmed.last, now - newest.at < Rules.Window.sliceSeconds {
            confirmed[confirmed.count - 1].tokens += prompt.tokens
            return
        }
        delaySeconds = delays.values.min() ?? 0
        let since = now - Rules.Window.seconds - delaySeconds
        confirmed.removeAll { $0.at < since }
        confirmed.append((now, prompt.tokens))
    }

    @discardableResult
    private mutating func remove(at index: Int) -> Prompt {
        let prompt = unread.remove(at: index)
        // Tokens are whole numbers, so the sums stay exact.
        unreadTokens -= prompt.tokens
        if !prompt.isBulk { unreadLightTokens -= prompt.tokens }
        return prompt
    }

    /// Call this when the server has stopped. Its successor may run on other hardware.
    mutating func forgetMeasurements() {
        delays = Samples()
        speeds = Samples()
        longSpeeds = Samples()
        readingSpeed = nil
    }
}
