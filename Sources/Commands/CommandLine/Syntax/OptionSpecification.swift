import APITypes
import Configuration
import Selection
import Storage

/// The declaration of a command's option: its name, value type and description.
package struct OptionSpecification: Hashable, Sendable {
    /// The type of an option's value.
    package enum Value: Hashable, Sendable {
        /// No value: the option is either present or absent.
        case flag
        case text
        case integer(ClosedRange<Int>)
        case number(ClosedRange<Double>)
        /// `http://` or `https://`, without path.
        case nodeAddress
        case address
        case choice([String])
        /// A block of IP addresses (CIDR), or one address.
        case network
        case uuid
        /// A Globus or OpenID provider group.
        case group
        /// The name of a site or node.
        case label
        /// A time with its unit: `90s`, `30m`, `24h`, `7d`.
        case duration
        /// An IP address with a port.
        case listenAddress
        /// A host with a port.
        case hostAndPort
        /// An inclusive range of integers, such as `1..200`.
        case range
    }

    /// The name, including its dashes: `--state`.
    package var name: String
    package var value: Value
    /// The value's name in help, such as `DIR`.
    var placeholder = ""
    package var summary: String
    package var isRequired = false
    /// May be given more than once.
    var isList = false
    /// The default value.
    package var fallback: String?
    /// A short alias, such as `-o`.
    var short: String?
    /// Whether its value is options of another program, and so may begin with dashes.
    var takesOptions = false
    /// The fixed values of an option that the command or the node checks, and not the parser.
    var uncheckedChoices: [String] = []

    /// The values that help lists and shells complete. Empty unless the set is fixed.
    var choices: [String] {
        if case .choice(let words) = value { words } else { uncheckedChoices }
    }
}

extension OptionSpecification {
    package static let help = OptionSpecification(name: "--help", value: .flag, summary: "show this text and exit")
    package static let version = OptionSpecification(name: "--version", value: .flag, summary: "show the version and exit")
    package static let json = OptionSpecification(name: "--json", value: .flag, summary: "print JSON")
    package static let wide = OptionSpecification(
        name: "--wide", value: .flag, summary: "show everything, however wide the terminal is")
    package static let historySite = OptionSpecification(
        name: "--site", value: .text, placeholder: "SITE", summary: "only this site")
    package static let historyModel = OptionSpecification(
        name: "--model", value: .text, placeholder: "M", summary: "only this model")
    package static let background = OptionSpecification(
        name: "--background", value: .flag,
        summary: "run as a systemd user service, or without systemd as a detached process")
    package static let restart = OptionSpecification(name: "--restart", value: .flag, summary: "restart a node that dies")
    package static let state = OptionSpecification(
        name: "--state", value: .text, placeholder: "DIR",
        summary: "keep keys, configurations and logs here (default: a temporary directory)")
    package static let readyFile = OptionSpecification(
        name: "--ready-file", value: .text, placeholder: "FILE", summary: "write this file once everything is ready")
    package static let config = OptionSpecification(
        name: "--config", value: .text, placeholder: "FILE", summary: "the node's configuration", isRequired: true)
    package static let defaultNode = "http://127.0.0.1:8101"
    package static let node = OptionSpecification(
        name: "--node", value: .nodeAddress, placeholder: "URL",
        summary: "the node (default: from your login, or \(defaultNode))")
    package static let tokenFile = OptionSpecification(
        name: "--token-file", value: .text, placeholder: "FILE",
        summary: "a file with an API key or a static token. Without it, the command uses MESHNODE_TOKEN, your login, or "
            + "this machine's operator.token. If all are missing and you give --node, it uses MESHNODE_KEY")
    static let connectTokenFile = OptionSpecification(
        name: tokenFile.name, value: .text, placeholder: "FILE",
        summary: "a file with an API key or a static token (default: MESHNODE_TOKEN, or your login)")

    // MARK: Simulations

    package static let simulationSeed = OptionSpecification(
        name: "--seed", value: .integer(0...Int.max), placeholder: "N",
        summary: "the random seed (default: a new one each run, which is printed)")
    package static let simulationSeeds = OptionSpecification(
        name: "--seeds", value: .range, placeholder: "A..B",
        summary: "run seeds A to B on all cores, and shorten the first scenario that fails")
    package static let recordedRequests = OptionSpecification(
        name: "--requests", value: .text, placeholder: "FILE",
        summary: "for studies of scaling: a CSV with real requests' times, input tokens and output tokens")
    package static let trace = OptionSpecification(
        name: "--trace", value: .flag, summary: "print each event as a line of JSON")

    // MARK: Options for logins and API keys

    package static let federation = OptionSpecification(
        name: "--federation", value: .text, placeholder: "NAME",
        summary: "the federation, if you are logged in to several")
    package static let force = OptionSpecification(
        name: "--force", value: .flag, summary: "do it again, even if it is not needed yet")
    package static let loginIssuer = OptionSpecification(
        name: "--issuer", value: .text, placeholder: "NAME", summary: "an OpenID provider's name or URL, or globus")
    package static let device = OptionSpecification(
        name: "--device", value: .flag, summary: "confirm a code on another device (OpenID providers)")
    package static let noBrowser = OptionSpecification(
        name: "--no-browser", value: .flag, summary: "do not open a browser")
    package static let local = OptionSpecification(
        name: "--local", value: .flag, summary: "use a browser on this machine, so that you need not paste a code")
    package static let days = OptionSpecification(
        name: "--days", value: .integer(1...3650), placeholder: "N",
        summary: "the key's lifetime (default: the maximum allowed)")
    package static let keyModel = OptionSpecification(
        name: "--model", value: .text, placeholder: "ID", summary: "allow only this model; repeatable", isList: true)
    package static let project = OptionSpecification(
        name: "--project", value: .text, placeholder: "NAME", summary: "the project that usage is charged to")
    package static let tokensPerDay = OptionSpecification(
        name: "--tokens-per-day", value: .integer(1...1_000_000_000_000), placeholder: "N",
        summary: "the key's limit of tokens per day")
    package static let network = OptionSpecification(
        name: "--network", value: .network, placeholder: "CIDR",
        summary: "allow requests only from this network; repeatable",
        isList: true)
    package static let clientModel = OptionSpecification(
        name: "--model", value: .text, placeholder: "MODEL",
        summary: "a model's id or alias, as the models command lists it",
        isRequired: true)
    package static let embeddingModel = OptionSpecification(
        name: "--embedding-model", value: .text, placeholder: "MODEL",
        summary: "the model with which Open WebUI embeds documents (default: one at the model's site)")
    package static let show = OptionSpecification(
        name: "--print", value: .flag, summary: "only show what would be written; create no key")
    package static let all = OptionSpecification(
        name: "--all", value: .flag, summary: "list all users' keys (for operators)")

    // MARK: Batches

    package static let batchEndpoint = OptionSpecification(
        name: "--endpoint", value: .text, placeholder: "PATH",
        summary: "the route for all lines (default: the first line's url)",
        uncheckedChoices: InferenceRoute.forBatches.map(\.path.description))
    package static let batchMetadata = OptionSpecification(
        name: "--metadata", value: .text, placeholder: "KEY=VALUE", summary: "metadata to attach to the batch; repeatable",
        isList: true)
    package static let watch = OptionSpecification(
        name: "--watch", value: .flag, summary: "follow the batch until it finishes")
    package static let batchLimit = OptionSpecification(
        name: "--limit", value: .integer(1...100), placeholder: "N", summary: "maximum number of batches", fallback: "20")
    package static let batchOutput = OptionSpecification(
        name: "--output", value: .text, placeholder: "FILE",
        summary: "write here (default: ID.csv, ID.jsonl, or ID.errors.jsonl)",
        short: "-o")
    package static let batchErrors = OptionSpecification(
        name: "--errors", value: .flag, summary: "download the failed lines and their errors instead of the results")
    package static let overwrite = OptionSpecification(
        name: "--force", value: .flag, summary: "overwrite an existing file")

    // MARK: Options of `doctor`

    package static let doctorConfig = OptionSpecification(
        name: "--config", value: .text, placeholder: "FILE", summary: "the node's configuration", fallback: "node.json5")
    package static let firewall = OptionSpecification(
        name: "--firewall", value: .flag, summary: "print a firewall request for the network team instead")
    package static let submitJobs = OptionSpecification(
        name: "--submit", value: .flag, summary: "also run a short job for each model; the node must be running")

    // MARK: Options for backup and restore

    package static let stateConfig = OptionSpecification(
        name: "--config", value: .text, placeholder: "FILE", summary: "the node's configuration")
    package static let stateDirectory = OptionSpecification(
        name: "--state", value: .text, placeholder: "DIR",
        summary: "the node's state directory, if there is no configuration")
    package static let withoutBatches = OptionSpecification(
        name: "--without-batches", value: .flag, summary: "leave out users' files, batches and tables")

    // MARK: Options of operator commands that act on one node

    package static let blockReason = OptionSpecification(
        name: "--reason", value: .text, placeholder: "TEXT",
        summary: "the reason, shown to other operators (required without --off)")
    package static let requiredBlockReason = OptionSpecification(
        name: "--reason", value: .text, placeholder: "TEXT", summary: "the reason, shown to other operators",
        isRequired: true)
    package static let duration = OptionSpecification(
        name: "--for", value: .text, placeholder: "TIME", summary: "how long: 90s, 30m, 2h, 7d (default: until lifted)")
    package static let withdrawn = OptionSpecification(
        name: "--withdraw", value: .text, placeholder: "ID", summary: "withdraw this invitation")
    package static let attachScript = OptionSpecification(
        name: "--out", value: .text, placeholder: "FILE", summary: "where to write the script", fallback: "attach.sh")
    package static let off = OptionSpecification(name: "--off", value: .flag, summary: "undo the command")
    package static let limit = OptionSpecification(
        name: "--limit", value: .integer(1...1000), placeholder: "N", summary: "maximum number of entries", fallback: "100")
    package static let after = OptionSpecification(
        name: "--after", value: .integer(0...Int.max), placeholder: "N", summary: "only entries after this one, in order")
    package static let witness = OptionSpecification(
        name: "--witness", value: .nodeAddress, placeholder: "URL",
        summary: "compare the log with the hashes that this other node has kept; repeatable", isList: true)

    // MARK: Options of `route` and `receipts`

    package static let routedUser = OptionSpecification(
        name: "--user", value: .text, placeholder: "USER",
        summary: "who asks: alice@anl.gov, or static:NAME for a static token (default: no access rule applies)")
    package static let routedTokens = OptionSpecification(
        name: "--tokens", value: .integer(0...100_000_000), placeholder: "N",
        summary: "the context length that the request needs")
    package static let explain = OptionSpecification(
        name: "--explain", value: .flag, summary: "show full details of each candidate")
    package static let receiptLimit = OptionSpecification(
        name: "--limit", value: .integer(1...1000), placeholder: "N", summary: "maximum number of receipts", fallback: "20")
    package static let receiptModel = OptionSpecification(
        name: "--model", value: .text, placeholder: "M", summary: "only requests for this model")
    package static let receiptSite = OptionSpecification(
        name: "--site", value: .text, placeholder: "SITE", summary: "only requests attempted at this site")
    package static let receiptReason = OptionSpecification(
        name: "--reason", value: .choice(RouteReason.allCases.map(\.rawValue)), placeholder: "R",
        summary: "only requests routed for this reason")
    package static let receiptOutcome = OptionSpecification(
        name: "--outcome", value: .choice(Receipt.outcomes), placeholder: "O", summary: "only requests with this outcome")
    package static let receiptSince = OptionSpecification(
        name: "--since", value: .text, placeholder: "TIME",
        summary: "only requests since 2026-11-25T14:00:00Z, or in the last 90s, 30m, 24h, 7d")
    package static let replay = OptionSpecification(
        name: "--replay", value: .flag, summary: "with ID: repeat the routing decision from the receipt's data, and compare")

    // MARK: Options for usage reports

    package static let usageParts = OptionSpecification(
        name: "--by", value: .text, placeholder: "PARTS",
        summary: "what to sum by, separated by commas (default: user)",
        uncheckedChoices: UsageQuery.Part.allCases.map(\.rawValue))
    package static let usageScope = OptionSpecification(
        name: "--scope", value: .choice(AccountScope.allCases.map(\.rawValue)), placeholder: "S",
        summary: "count the requests that entered at the node, or those that ran there (default: entered)")
    package static let usageSince = OptionSpecification(
        name: "--since", value: .text, placeholder: "TIME",
        summary: "since 2026-12-01 or 2026-12-01T14:00:00Z, or in the last 90s, 30m, 24h, 7d")
    package static let usageUntil = OptionSpecification(
        name: "--until", value: .text, placeholder: "TIME", summary: "only usage before this time")
    package static let ownUsage = OptionSpecification(
        name: "--own", value: .flag, summary: "only your own usage (default: by model and day)")
    package static let partialUsage = OptionSpecification(
        name: "--partial", value: .flag, summary: "leave out replicas that are away, instead of failing")
    package static let csv = OptionSpecification(name: "--csv", value: .flag, summary: "print CSV, for spreadsheets")
    package static let month = OptionSpecification(
        name: "--month", value: .text, placeholder: "YYYY-MM", summary: "the month, in UTC", isRequired: true)

    // MARK: Options of `verify` and `purge`

    package static let rootFile = OptionSpecification(
        name: "--ca", value: .text, placeholder: "FILE",
        summary: "the federation's root, in PEM (default: the file that MESHNODE_CA names)")
    package static let requestBody = OptionSpecification(
        name: "--request", value: .text, placeholder: "FILE",
        summary: "the original request body, to check against the recorded parameters")
    package static let purgedUser = OptionSpecification(
        name: "--user", value: .text, placeholder: "USER", summary: "the user's name, as receipts and keys list show it",
        isRequired: true)

    // MARK: Options of `check`

    package static let fields = OptionSpecification(
        name: "--fields", value: .flag, summary: "list every field that a node's configuration may have")
    package static let policy = OptionSpecification(
        name: "--policy", value: .flag, summary: "check a policy instead of a file; needs --as and --model")
    package static let asUser = OptionSpecification(
        name: "--as", value: .text, placeholder: "USER",
        summary: "the user, such as alice@anl.gov, or static:NAME for a static token")
    package static let policyModel = OptionSpecification(
        name: "--model", value: .text, placeholder: "M", summary: "the model, with --policy")
    package static let domain = OptionSpecification(
        name: "--domain", value: .text, placeholder: "D",
        summary: "the user's identity provider (default: what follows @ in the name)")
    package static let groups = OptionSpecification(
        name: "--group", value: .group, placeholder: "GROUP", summary: "a group the user is in; repeatable", isList: true
    )
    package static let dataClass = OptionSpecification(
        name: "--data-class", value: .text, placeholder: "C", summary: "a data label; repeatable",
        isList: true)

    // MARK: Options for Globus Compute functions

    package static let isPublic = OptionSpecification(
        name: "--public", value: .flag, summary: "let anyone run the functions, at endpoints that allow it")
    package static let group = OptionSpecification(
        name: "--group", value: .uuid, placeholder: "UUID", summary: "members of this Globus group may run them")
    package static let oldWorkers = OptionSpecification(
        name: "--old-workers", value: .flag, summary: "register functions for endpoints older than version 3.3.0")
    package static let taskTimeout = OptionSpecification(
        name: "--timeout-seconds", value: .number(1...86400), placeholder: "SECONDS",
        summary: "time limit per Globus task, including its job's start", fallback: "300")

    // MARK: Options of `emulate inference`

    package static let address = OptionSpecification(
        name: "--address", value: .address, placeholder: "ADDRESS", summary: "the IP address to listen on",
        fallback: "127.0.0.1")
    package static let port = OptionSpecification(
        name: "--port", value: .integer(0...65535), placeholder: "N", summary: "the port; 0 lets the kernel choose",
        isRequired: true)
    package static let model = OptionSpecification(
        name: "--model", value: .text, placeholder: "ID", summary: "the model to serve", isRequired: true)
    package static let initialState = OptionSpecification(
        name: "--first-state", value: .choice(EmulatedModelState.allCases.map(\.rawValue)), placeholder: "STATE",
        summary: "the model's initial state", fallback: EmulatedModelState.running.rawValue)
    static let timeToFirstToken = OptionSpecification(
        name: "--time-to-first-token-seconds", value: .number(SimulatedServerOptions.timeToFirstTokenSecondsRange),
        placeholder: "SECONDS", summary: "wait before the first token", fallback: "0.2")
    package static let tokensPerSecond = OptionSpecification(
        name: "--tokens-per-second", value: .number(SimulatedServerOptions.tokensPerSecondRange), placeholder: "N",
        summary: "speed of one request", fallback: "50")
    package static let slots = OptionSpecification(
        name: "--slots", value: .integer(SimulatedServerOptions.slotsRange), placeholder: "N",
        summary: "maximum concurrent requests",
        fallback: "8")
    static let startup = OptionSpecification(
        name: "--startup-seconds", value: .number(SimulatedServerOptions.startupSecondsRange), placeholder: "SECONDS",
        summary: "delay before it starts serving", fallback: "0")
    package static let failureRate = OptionSpecification(
        name: "--failure-rate", value: .number(SimulatedServerOptions.failureRateRange), placeholder: "SHARE",
        summary: "share of requests that fail, 0 to 1", fallback: "0")
    package static let contextTokens = OptionSpecification(
        name: "--context-tokens", value: .integer(NodeConfiguration.contextTokensRange), placeholder: "N",
        summary: "maximum context length", fallback: "8192")

    // MARK: Options of `emulate globus`

    package static let emulationConfig = OptionSpecification(
        name: "--config", value: .text, placeholder: "FILE",
        summary: "the clients, users and endpoints that it knows (JSON)",
        isRequired: true)
    package static let seed = OptionSpecification(
        name: "--seed", value: .integer(0...Int.max), placeholder: "N",
        summary: "the seed for all generated ids and access tokens (default: a new one each run)")

    // MARK: Options for monitoring and draining a node

    package static let withoutSite = OptionSpecification(
        name: "--without", value: .label, placeholder: "SITE", summary: "show what would be unavailable without this site")
    package static let once = OptionSpecification(name: "--once", value: .flag, summary: "print one frame and exit")
    package static let pause = OptionSpecification(
        name: "--every-seconds", value: .number(0.2...3600), placeholder: "SECONDS", summary: "refresh interval",
        fallback: "2")

    package static let follow = OptionSpecification(
        name: "--follow", value: .flag, summary: "keep printing new events", short: "-f")
    package static let eventsSince = OptionSpecification(
        name: "--since", value: .duration, placeholder: "TIME", summary: "only events from the last 90s, 30m, 24h or 7d")
    package static let eventKind = OptionSpecification(
        name: "--kind", value: .choice(["node", "model", "route", "certificate", "batch", "operator"]), placeholder: "KIND",
        summary: "only events of this kind, where route means a request; repeatable", isList: true)
    package static let afterEvent = OptionSpecification(
        name: "--after", value: .integer(0...Int.max), placeholder: "ID",
        summary: "only events after this id, as shown by --json")

    package static let waitUntilDrained = OptionSpecification(
        name: "--wait", value: .flag, summary: "wait until the node has no requests in flight")
    package static let drainFrom = OptionSpecification(
        name: "--from", value: .text, placeholder: "TIME",
        summary: "begin the maintenance at 2027-01-12T06:00:00-06:00, or in 90s, 30m, 2h, 7d from now")
    package static let drainUntil = OptionSpecification(
        name: "--until", value: .text, placeholder: "TIME",
        summary: "end the maintenance at this time, written as for --from")
    package static let drainTimeout = OptionSpecification(
        name: "--timeout-seconds", value: .number(1...86_400), placeholder: "SECONDS",
        summary: "with --wait: the maximum time to wait",
        fallback: "600")

    static let manualDirectory = OptionSpecification(
        name: "--directory", value: .text, placeholder: "DIR",
        summary: "write all pages here, such as /usr/local/share/man/man1")
}
