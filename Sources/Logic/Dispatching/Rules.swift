/// The numbers of the dispatcher's rules. Times are in seconds. "New" tokens are those that a server has not cached.
package enum Rules {
    /// What a GPU typically reads, in tokens a second. It only turns tokens into patience, so no server needs to have this speed.
    static let nominalSpeed = 8000.0

    /// A server may hold as many unconfirmed prompt tokens as it has just confirmed.
    package enum Window {
        /// How far back confirmations count, beyond the server's shortest delay. A longer time lengthens the server's own queue.
        static let seconds = 0.5
        /// Confirmations this close together are stored as one, so that their number does not grow with the load.
        static let sliceSeconds = 0.05
        /// The window of a server that has confirmed nothing. That of bulk is small, since a CPU needs seconds for it.
        static let minBulkTokens = 512.0
        static let minLightTokens = 2048.0
        /// Only polls confirm a prompt without a stream. Slower polls would leave the server idle.
        package static let pollSeconds = 0.1
        /// A step that ends after the first poll may have begun before the prompt arrived.
        static let pollsToConfirm = 2
        /// Some servers hold a first token back while the model thinks or calls a tool. After this time, other evidence counts.
        static let overdueSeconds = 1.0
        /// A server without metrics has no other evidence. After this long without an answer, its prompts count as read.
        static let silentSeconds = 2.0
        /// The same if its metrics neither change nor show the prompt. They stand still during a step, which takes seconds on a CPU.
        static let frozenSeconds = 10.0
        /// The delays and speeds of this many prompts are remembered.
        static let samples = 32
        /// A poll is too coarse to time a shorter prompt.
        static let minPolledSampleTokens = 2048.0
    }

    /// The user with the least service goes first. A heavy user's cached conversations go before that user's new ones.
    enum Order {
        /// A request counts in units of this many tokens, so that requests of about one size take turns.
        static let unitTokens = 256
        /// The most that a request counts, whatever it declares.
        static let maxTokens = 65_536
        /// The most idle flows whose debt is remembered, in one site or project.
        static let maxDebtors = 256
        /// A heavy request is due after this many times the nominal time of its new tokens.
        static let overtaking = 60.0
        /// The longest that any rule delays a request for which a server has room.
        static let maxDelaySeconds = 120.0
        /// So many of a user's first requests are tried, so that one which waits for its cache holds up no others.
        static let depth = 24
        /// Caches change while requests wait. So many of a user's first requests are sorted again, this often.
        static let sortedCount = 256
        static let sortSeconds = 1.0
    }

    /// The cheapest server with room wins, unless a short wait for a cheaper one pays.
    enum Cost {
        /// A token that waits at a server delays a request more than one of its own, which it would have to read anywhere.
        static let unreadWeight = 3.0
        /// A request waits for a cache for this many times the nominal time that it saves.
        static let cachePatience = 8.0
        /// How long it waits for a server with light requests, or for one at which other clients have a shorter queue.
        static let calmPatienceSeconds = 1.0
    }

    /// A user is heavy with `minRequests` open requests, plus this factor times the median of the other users.
    enum Heavy {
        static let minRequests = 8
        static let medianFactor = 4
    }

    /// Beside light requests, bulk gets the time that they leave.
    enum Share {
        /// A server that reads prompts for half of its time writes each token half as fast.
        static let maxReading = 0.5
        /// The share that heavy users always get. Rows have `Dispatcher.Settings.batchShare`.
        static let minHeavy = 0.125
        /// Each running answer also slows the others.
        static let maxBulkRequests = 32
        /// Light requests fill one server up to this number before they take the next from the bulk.
        static let laneRequests = 24.0
        /// Each earlier server of the pool counts as this many requests more.
        static let laneStep = 2.0
    }

    /// Shares of a server's KV memory that its running requests hold.
    enum Memory {
        /// Above this it gets no bulk, since the answers still grow.
        static let maxForBulk = 0.9
        static let maxForLight = 0.97
        /// A heavy user's large new prompt waits until it fits below this. Otherwise it would evict the conversations that pause.
        static let maxForLargePrompt = 0.5
        static let largePromptTokens = 8000.0
    }

    /// So many rows wait at the node, so that a server has the next when it is ready.
    enum Rows {
        static let minWaiting = 4
        /// About three seconds of reading.
        static let waitingWindows = 5.0
    }

    /// A server that has had no room for this long, while requests waited, runs as many as it can.
    static let saturationSeconds = 2.0
}
