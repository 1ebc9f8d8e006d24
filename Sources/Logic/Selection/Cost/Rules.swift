/// The numbers by which requests are sent to sites and servers. Times are in seconds. "New" tokens are those that a server has not cached.
package enum Rules {
    /// What a GPU typically reads, in tokens a second. It only turns tokens into patience, so no server needs to have this speed.
    package static let nominalSpeed = 8000.0

    /// A server may hold as many unconfirmed prompt tokens as it has just confirmed.
    package enum Window {
        /// How far back confirmations count, beyond the server's shortest delay. A longer time lengthens the server's own queue.
        package static let seconds = 0.5
        /// Confirmations this close together are stored as one, so that their number does not grow with the load.
        package static let sliceSeconds = 0.05
        /// The window of a server that has confirmed nothing. That of bulk is small, since a CPU needs seconds for it.
        package static let minBulkTokens = 512.0
        package static let minLightTokens = 2048.0
        /// Only polls confirm a prompt without a stream. Slower polls would leave the server idle.
        package static let pollSeconds = 0.1
        /// A step that ends after the first poll may have begun before the prompt arrived.
        package static let pollsToConfirm = 2
        /// Some servers hold a first token back while the model thinks or calls a tool. When it is this late, other evidence counts.
        package static let overdueSeconds = 1.0
        /// A server without metrics has no other evidence. After this long without an answer, its prompts count as read.
        package static let silentSeconds = 2.0
        /// The same if its metrics neither change nor show the prompt. They stand still during a step, which takes seconds on a CPU.
        package static let frozenSeconds = 10.0
        /// The delays and speeds of this many prompts are remembered.
        package static let samples = 32
        /// A poll is too coarse to time a shorter prompt, and its time says little of the hardware.
        package static let longPromptTokens = 2048.0
    }

    /// The user with the least service goes first. A heavy user's cached conversations go before that user's new ones.
    package enum Order {
        /// A request counts in units of this many tokens, so that requests of about one size take turns.
        package static let unitTokens = 256
        /// The most that a request counts, whatever it declares.
        package static let maxTokens = 65_536
        /// The most idle flows whose debt is remembered, in one site or project.
        package static let maxDebtors = 256
        /// A heavy request is due after this many times the nominal time of its new tokens.
        package static let overtaking = 60.0
        /// The longest that any rule delays a request for which a server has room.
        package static let maxDelaySeconds = 120.0
        /// So many of a user's first requests are tried, so that one which waits for its cache holds up no others.
        package static let depth = 24
        /// Caches change while requests wait. So many of a user's first requests are sorted again, this often.
        package static let sortedCount = 256
        package static let sortSeconds = 1.0
    }

    /// The cheapest server with room wins, unless a short wait for a cheaper one pays.
    package enum Cost {
        /// An answer holds up other requests about as much as a prompt of this many tokens.
        package static let answerTokens = 300.0
        /// What a request of another client counts in a server's queue.
        package static let outsidePromptTokens = 1000.0
        /// A token that waits at a server delays a request more than one of its own, which it would have to read anywhere.
        package static let unreadWeight = 3.0
        /// Tokens that another place has cached count this many times more, since reading them again delays and evicts other prompts.
        package static let rereadWeight = 4.0
        /// A request waits for a cache for this many times the nominal time that it saves.
        package static let cachePatience = 8.0
        /// How long it waits for a server with light requests, or for one at which other clients have a shorter queue.
        package static let calmPatienceSeconds = 1.0
    }

    /// The cheapest site with a free slot wins. Home counts as cheaper, since moving a request spends others' GPUs and sends data away.
    enum Sites {
        /// What another site must save, and the share of the requests at home that counts.
        static let homeMarginSeconds = 0.2
        static let homeCrowdShare = 0.9
        /// So many requests at a server of home are no reason to leave.
        static let quietRequests = 3.0
        /// A light request goes by its own wait, to which the answers that run add only this share of its prompt.
        static let lightInterference = 0.1
        /// A measured speed counts up to this factor from the nominal one. A wrong one then keeps no site idle for long.
        static let maxSpeedFactor = 2.0
        /// The site that all nodes guess for a `prompt_cache_key` is expected to read this share of the prompt.
        static let guessedKeyShare = 0.5
        /// The price of a site's last free slot, which its own users need. With n free slots it is divided by n.
        static let lastSlotSeconds = 4.0
        /// A report of no free slot is believed for as long as its queue takes, and at least for this long. Then a request asks again.
        static let fullSeconds = 2.0
        /// Sites whose costs differ by less share the requests, so that nodes with the same reports do not all choose one.
        static let nearSeconds = 0.004
        /// The round trip until it is measured.
        static let unknownRoundTripSeconds = 0.05
        /// Answers hold their slots for so many tokens, at this speed unless the site reports one.
        static let slotTokens = 200.0
        static let tokensPerSecond = 20.0
        /// A request that finds its site busy has its node ask so many of the nearest others for their load.
        static let maxProbes = 8
        /// What a site's first tokens may be late without a price, and the age at which a delay counts half.
        static let usualLateSeconds = 1.0
        static let lateHalfLifeSeconds = 20.0
    }

    /// A waiting request leaves for another site that has room.
    package enum Moves {
        /// A shorter wait is no reason to send data to another site.
        package static let minWaitSeconds = 2.0
        package static let maxCount = 3
        /// The queue is searched this often.
        package static let intervalSeconds = 0.5
        /// The room in a site's report is given away once in this time. An entry node may not have heard of it at first.
        package static let reportSeconds = 5.0
    }

    /// A site that has failed, or whose job ends before the request would, is used only if there is no other.
    enum Avoidance {
        /// In nanoseconds. It doubles with each further failure.
        static let firstBackoff: UInt64 = 2_000_000_000
        static let maxBackoff: UInt64 = 64_000_000_000
        static let walltimeMarginSeconds = 5.0
        /// Most answers end within this share of their limit. A job that lasts so long is better than a queue.
        static let usualAnswerShare = 0.3
    }

    /// A user is heavy with `minRequests` open requests, plus this factor times the median of the other users.
    package enum Heavy {
        package static let minRequests = 8
        package static let medianFactor = 4
    }

    /// Beside light requests, bulk gets the time that they leave.
    package enum Share {
        /// A server that reads prompts for half of its time writes each token half as fast.
        package static let maxReading = 0.5
        /// The share that heavy users always get. Rows have `Dispatcher.Settings.batchShare`.
        package static let minHeavy = 0.125
        /// Each running answer also slows the others.
        package static let maxBulkRequests = 32
        /// Light requests fill one server up to this number before they take the next from the bulk.
        package static let laneRequests = 24.0
        /// Each earlier server of the pool counts as this many requests more.
        package static let laneStep = 2.0
    }

    /// Shares of a server's KV memory that its running requests hold.
    package enum Memory {
        /// Above this it gets no bulk, since the answers still grow, and other sites are preferred.
        package static let maxForBulk = 0.9
        package static let maxForLight = 0.97
        /// A heavy user's large new prompt waits until it fits below this. Otherwise it would evict the conversations that pause.
        package static let maxForLargePrompt = 0.5
        package static let largePromptTokens = 8000.0
    }

    /// So many rows wait at the node, so that a server has the next when it is ready.
    package enum Rows {
        package static let minWaiting = 4
        /// About three seconds of reading.
        package static let waitingWindows = 5.0
    }

    /// A server that has had no room for this long, while requests waited, runs as many as it can.
    package static let saturationSeconds = 2.0
}

extension UInt64 {
    /// Monotonic nanoseconds on a dispatcher's clock.
    package var dispatchSeconds: Double { Double(self) * 1e-9 }
}
