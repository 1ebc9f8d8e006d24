import Glibc
import Gossip

/// The arrival pattern and sizes of users' requests.
public struct Workload: Sendable, Equatable {
    /// A log-normal distribution of token counts.
    public struct Lengths: Sendable, Equatable {
        public var mean: Double
        public var deviation: Double
        public var range: ClosedRange<Double>

        public init(mean: Double, deviation: Double, range: ClosedRange<Double>) {
            self.mean = mean
            self.deviation = deviation
            self.range = range
        }

        func draw(_ random: inout SeededGenerator) -> Double {
            min(max(exp(mean + deviation * random.normal()), range.lowerBound), range.upperBound)
        }
    }

    /// Bursty arrivals: a source alternates between on and off periods of exponentially distributed length.
    public struct Bursts: Sendable, Equatable {
        public var onSeconds: Double
        public var offSeconds: Double

        public init(onSeconds: Double, offSeconds: Double) {
            self.onSeconds = onSeconds
            self.offSeconds = offSeconds
        }
    }

    /// Prompts that share a prefix because they are turns of a conversation.
    public struct Prefixes: Sendable, Equatable {
        /// The fraction of requests that continue a conversation.
        public var share: Double
        /// The fraction of such a prompt that was sent before.
        public var part: ClosedRange<Double>
        /// Maximum number of open conversations.
        public var conversations: Int

        public init(share: Double, part: ClosedRange<Double>, conversations: Int) {
            self.share = share
            self.part = part
            self.conversations = conversations
        }
    }

    public var input: Lengths
    public var output: Lengths
    public var bursts: Bursts?
    public var prefixes: Prefixes?

    public init(input: Lengths, output: Lengths, bursts: Bursts? = nil, prefixes: Prefixes? = nil) {
        self.input = input
        self.output = output
        self.bursts = bursts
        self.prefixes = prefixes
    }

    /// Shapes measured from public traces (AzureLLMInferenceTrace 2023, Mooncake 2024).
    public enum Shape: String, Sendable, CaseIterable {
        case azureConversation = "azure-conversation"
        case azureCode = "azure-code"
        case mooncake
    }

    public init(_ shape: Shape) {
        switch shape {
        case .azureConversation:
            self.init(
                input: Lengths(mean: 6.633, deviation: 0.985, range: 1...14_050),
                output: Lengths(mean: 5.019, deviation: 0.859, range: 1...1000))
        case .azureCode:
            self.init(
                input: Lengths(mean: 7.0, deviation: 1.36, range: 1...7440),
                output: Lengths(mean: 2.79, deviation: 0.85, range: 1...1000),
                bursts: Bursts(onSeconds: 4, offSeconds: 12))
        case .mooncake:
            self.init(
                input: Lengths(mean: 8.74, deviation: 1.20, range: 1...126_000),
                output: Lengths(mean: 5.5, deviation: 0.8, range: 1...2000),
                prefixes: Prefixes(share: 0.7, part: 0.6...1, conversations: 400))
        }
    }
}

extension SeededGenerator {
    /// Samples the standard normal distribution (Box and Muller 1958).
    mutating func normal() -> Double {
        let radius = sqrt(-2 * log(1 - unit()))
        return radius * cos(2 * .pi * unit())
    }

    /// Samples the exponential distribution with mean 1.
    mutating func exponential() -> Double { -log(1 - unit()) }
}

/// Generates request arrival times and entry sites. Each site is an independent source, either Poisson or bursty.
struct Arrivals {
    private struct Source {
        var rate: Double
        var isOn = true
        /// When the source next switches on or off.
        var changesAt = Double.infinity
        var nextAt = 0.0
    }

    private let bursts: Workload.Bursts?
    private var sources: [Source]

    /// - Parameter rates: each site's long-run mean of requests per second.
    init(rates: [Double], bursts: Workload.Bursts?, _ random: inout SeededGenerator) {
        self.bursts = bursts
        sources = rates.map { Source(rate: $0) }
        for index in sources.indices {
            if let bursts {
                sources[index].isOn = random.unit() * (bursts.onSeconds + bursts.offSeconds) < bursts.onSeconds
                sources[index].changesAt = length(sources[index], bursts, &random)
            }
            advance(index, &random)
        }
    }

    mutating func next(_ random: inout SeededGenerator) -> (at: Double, site: Int) {
        var first = 0
        for index in sources.indices where sources[index].nextAt < sources[first].nextAt { first = index }
        let at = sources[first].nextAt
        advance(first, &random)
        return (at, first)
    }

    private func length(_ source: Source, _ bursts: Workload.Bursts, _ random: inout SeededGenerator) -> Double {
        (source.isOn ? bursts.onSeconds : bursts.offSeconds) * random.exponential()
    }

    private mutating func advance(_ index: Int, _ random: inout SeededGenerator) {
        var source = sources[index]
        guard let bursts else {
            sources[index].nextAt += random.exponential() / source.rate
            return
        }
        let rate = source.rate * (bursts.onSeconds + bursts.offSeconds) / bursts.onSeconds
        while true {
            let step = source.isOn ? random.exponential() / rate : .infinity
            if source.nextAt + step <= source.changesAt {
                source.nextAt += step
                break
            }
            // The exponential distribution is memoryless, so sampling can restart here.
            source.nextAt = source.changesAt
            source.isOn.toggle()
            source.changesAt += length(source, bursts, &random)
        }
        sources[index] = source
    }
}

/// Assigns requests to multi-turn conversations.
struct Conversations {
    private struct Conversation {
        var id: Int
        var entry: Int
        /// Tokens in the conversation so far.
        var tokens: Double
    }

    private let model: Workload.Prefixes?
    private var open: [Conversation] = []
    private var nextID = 0

    init(_ model: Workload.Prefixes?) { self.model = model }

    /// Makes a request either the next turn of an open conversation, entering at that conversation's site, or the first turn of a new one.
    ///
    /// Lengths are left unchanged, so that they match the trace. The reused prefix is limited by the fraction that the trace's prompts share and
    /// by the conversation's length.
    mutating func assign(_ request: inout StudyInputs.Request, _ random: inout SeededGenerator) {
        guard let model else { return }
        let continues = random.unit() < model.share
        let part = random.within(model.part)
        let index = open.isEmpty ? nil : Int.random(in: open.indices, using: &random)
        if continues, let index {
            request.conversation = open[index].id
            request.prefix = min(request.input * part, open[index].tokens)
            open[index].tokens = max(open[index].tokens, request.input + request.output)
            request.entry = open[index].entry
            return
        }
        request.conversation = nextID
        let conversation = Conversation(id: nextID, entry: request.entry, tokens: request.input + request.output)
        nextID += 1
        if open.count < model.conversations { open.append(conversation) } else if let index { open[index] = conversation }
    }
}
