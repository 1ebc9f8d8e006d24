/// The commands of the program; the raw value is what is typed.
enum CommandName: String, CaseIterable, Sendable {
    case demo, up, simulate, serve, status, top, events, history, models, route, why, receipts, usage
    case usageReport = "usage report"
    case usageDisputes = "usage disputes"
    case usageStatements = "usage statements"
    case batchSubmit = "batch submit"
    case batchStatus = "batch status"
    case batchList = "batch list"
    case batchWatch = "batch watch"
    case batchCancel = "batch cancel"
    case batchFetch = "batch fetch"
    case batchExport = "batch export"
    case batchImport = "batch import"
    case provenance, verify, peers, check, doctor
    case login, token, logout, connect
    case connectStatus = "connect status"
    case connectStop = "connect stop"
    case setup
    case keysCreate = "keys create"
    case keysList = "keys list"
    case keysRevoke = "keys revoke"
    case federationCreate = "federation create"
    case federationInvite = "federation invite"
    case federationInvites = "federation invites"
    case federationJoin = "federation join"
    case federationSign = "federation sign"
    case drain, undrain, block, unblock, blocks, isolate, pin, purge
    case logLevel = "log-level"
    case backup, restore
    case auditList = "audit list"
    case auditVerify = "audit verify"
    case federationMembers = "federation members"
    case federationRenew = "federation renew"
    case federationRevoke = "federation revoke"
    case federationRollover = "federation rollover"
    case federationSiteRoot = "federation site-root"
    case globusSetup = "globus setup"
    case globusRegister = "globus register"
    case globusCheck = "globus check"
    case completions, manual
    case emulateInference = "emulate inference"
    case emulateGlobus = "emulate globus"

    var words: [String] { rawValue.split(separator: " ").map(String.init) }
}

/// An argument known by its place.
struct PositionalSpecification: Hashable, Sendable {
    /// As help names it: `TOPOLOGY`.
    var name: String
    var summary: String
    /// What it may be; empty: anything.
    var choices: [String] = []
}

/// A command as declared: help and parsing both follow from it.
struct CommandSpecification: Sendable {
    var name: CommandName
    var summary: String
    var discussion = ""
    /// All of them are required, but for the last where `lastIsOptional`.
    var positionals: [PositionalSpecification] = []
    var lastIsOptional = false
    /// The last may be given more than once.
    var lastRepeats = false
    var options: [OptionSpecification] = []
    /// Stand-ins for tests and demonstrations, listed apart.
    var isStandIn = false
}

extension CommandSpecification {
    static let topology = PositionalSpecification(name: "TOPOLOGY", summary: "a topology file, such as topology/demo.json5")
    static let scenario = PositionalSpecification(
        name: "SCENARIO", summary: "a scenario such as topology/scenarios/ghost.json5, or a study of topology/routing")
    static let model = PositionalSpecification(
        name: "MODEL", summary: "a model's id or alias, as the models command lists it")
    static let receipt = PositionalSpecification(
        name: "ID", summary: "one receipt, by its id or its request's (X-Request-Id)")
    static let requestID = PositionalSpecification(
        name: "ID", summary: "the request's id, as its answer had it in X-Request-Id")
    static let recordFile = PositionalSpecification(
        name: "FILE", summary: "what provenance printed; - for standard input")
    static let file = PositionalSpecification(
        name: "FILE", summary: "a node's configuration, a topology, a scenario or a study")

    static let batchInput = PositionalSpecification(name: "FILE", summary: "the requests (JSONL); - for standard input")
    static let batch = PositionalSpecification(name: "ID", summary: "the batch's id, as batch submit printed it")
    static let keyName = PositionalSpecification(name: "NAME", summary: "what the key is for, in your words")
    static let client = PositionalSpecification(
        name: "CLIENT", summary: "the program or library", choices: Client.all.map(\.name))
    static let keyID = PositionalSpecification(name: "ID", summary: "the key's id, as keys list shows it")

    static let federationName = PositionalSpecification(
        name: "NAME", summary: "the federation's name, for good: it stands in every certificate")
    static let invitedSite = PositionalSpecification(name: "SITE", summary: "the name that the site will have")
    static let invitation = PositionalSpecification(
        name: "TOKEN", summary: "the invitation; - reads it from standard input, where ps does not show it")
    static let request = PositionalSpecification(
        name: "FILE", summary: "what join --csr-out wrote at the facility; - for standard input")
    static let blockKind = PositionalSpecification(
        name: "KIND", summary: "peer, user, key or model", choices: ["peer", "user", "key", "model"])
    static let blockSubject = PositionalSpecification(
        name: "SUBJECT", summary: "SITE or SITE/NODE, a user's name or subject, a key's id or a token's name, a model's id")
    static let blockOrKind = PositionalSpecification(name: "ID", summary: "a block's id, as blocks lists it, or its kind")
    static let unblockSubject = PositionalSpecification(name: "SUBJECT", summary: "behind a kind: what is blocked")
    static let logLevel = PositionalSpecification(
        name: "LEVEL", summary: "debug, info, warning or error; without it the one in force is shown")
    static let backupTarget = PositionalSpecification(name: "DIR", summary: "the folder to write; nothing may be there yet")
    static let exportedBatches = PositionalSpecification(name: "DIR", summary: "the folder to bring them to")
    static let importedBatches = PositionalSpecification(
        name: "DIR", summary: "what batch export wrote, or the lost node's own folder, SITE_NODE in its batches.directory")
    static let backupSource = PositionalSpecification(
        name: "BACKUP", summary: "what backup wrote; or a copy that an upgrade left, such as keys.db.version1-1766083678")
    static let member = PositionalSpecification(name: "MEMBER", summary: "SITE, or one of its nodes: SITE/NODE")
    static let ownedSite = PositionalSpecification(name: "SITE", summary: "a site that has an authority of its own")
    static let rolloverPhase = PositionalSpecification(
        name: "PHASE", summary: "start, status, switch or finish, in this order",
        choices: ["start", "status", "switch", "finish"])
    static let shell = PositionalSpecification(
        name: "SHELL", summary: "bash, zsh or fish", choices: Shell.allCases.map(\.rawValue))
    static let manualCommand = PositionalSpecification(
        name: "COMMAND", summary: "a command, such as status or \"usage report\" (default: the program)")

    private static let asking: [OptionSpecification] = [.node, .tokenFile, .json, .wide]
    private static let needsToken = "Needs the role viewer: by meshnode login, the variable MESHNODE_TOKEN or a file."
    private static let needsOperator = "Needs the role operator."
    private static let isYours = "For whoever is logged in; MESHNODE_TOKEN or a file do as well."

    /// Every command, in the order of help.
    static let all: [CommandSpecification] = [
        CommandSpecification(
            name: .demo, summary: "three sites on this machine, ready to use",
            discussion: "Starts topology/demo.json5 on free ports and says what to try. Ctrl-C ends it all."),
        CommandSpecification(
            name: .up, summary: "run a federation described in a file, a process a node",
            discussion:
                "Ready when every node knows every other's models; gives up after 60 s without progress. When it ends, its nodes end.",
            positionals: [topology], options: [.state, .readyFile, .restart]),
        CommandSpecification(
            name: .simulate, summary: "run scenarios and studies; did what they expect hold?",
            discussion: """
                Real gossip between nodes of a virtual network, or real routing between virtual sites, in virtual time; the same \
                seed does the same to the byte. Exit 1 if something expected did not hold: the last line says what, at which step \
                and with which seed. docs/internals/simulation.md explains the files.
                """,
            positionals: [scenario], lastRepeats: true, options: [.simulationSeed, .simulationSeeds, .json, .trace]),
        CommandSpecification(
            name: .serve, summary: "run one node",
            discussion: "docs/reference/configuration.md explains the file; check tests it.", options: [.config]),
        CommandSpecification(
            name: .status, summary: "what is wrong, then sites and models in short",
            discussion: "As one node sees the federation; it asks the others for their clocks and disks. \(needsToken)",
            options: [.withoutSite] + asking),
        CommandSpecification(
            name: .top, summary: "watch requests, tokens and queues by model and site",
            discussion:
                "Requests and tokens are those of the node's own users, slots those of the whole mesh. q ends it. \(needsToken)",
            options: [.once, .pause] + asking),
        CommandSpecification(
            name: .events, summary: "show what happened in the mesh, a line each",
            discussion:
                "What the node remembers: its latest 1024 changes. With --follow it goes on, over restarts of the node. \(needsToken)",
            options: [.follow, .eventsSince, .eventKind, .afterEvent] + asking),
        CommandSpecification(
            name: .history, summary: "show when nodes and models changed their state",
            discussion: "In the last week, as one node saw it. \(needsToken)",
            options: [.historySite, .historyModel] + asking),
        CommandSpecification(
            name: .models, summary: "list the models and where they are", discussion: needsToken, options: asking),
        CommandSpecification(
            name: .route, summary: "show where a request for a model would go, and why", discussion: needsToken,
            positionals: [model], options: [.routedUser, .routedTokens, .explain] + asking),
        CommandSpecification(
            name: .why, summary: "one request, as each site that had part in it knows it",
            discussion:
                "Where it went and why, what was tried, how long it took, how it ended. Ask the node that it came to (X-Mesh-Entry), or "
                + "one that ran it. \(needsToken)",
            positionals: [requestID], options: asking),
        CommandSpecification(
            name: .receipts, summary: "show where requests went, and why",
            discussion:
                "The latest and the stored ones; with ID, one in detail. See docs/troubleshooting.md. \(needsToken)",
            positionals: [receipt], lastIsOptional: true,
            options: [.receiptLimit, .receiptModel, .receiptSite, .receiptReason, .receiptOutcome, .receiptSince, .replay]
                + asking),
        CommandSpecification(
            name: .usage, summary: "show what was used, by whom, of which models and where",
            discussion: "By one node's books; docs/usage.md explains them. Your own needs no role: --own. \(needsToken)",
            options: [.usageParts, .usageScope, .usageSince, .usageUntil, .ownUsage, .csv] + asking),
        CommandSpecification(
            name: .usageReport, summary: "a month's use, by institution and project", discussion: needsToken,
            options: [.month, .usageScope, .csv] + asking),
        CommandSpecification(
            name: .usageDisputes, summary: "requests on which a node and another do not agree",
            discussion: "docs/usage.md says how they come about. \(needsToken)", options: [.limit] + asking),
        CommandSpecification(
            name: .usageStatements, summary: "what other nodes have signed of requests between them and a node",
            discussion: needsToken, options: [.limit] + asking),
        CommandSpecification(
            name: .batchSubmit, summary: "have a file of requests answered, wherever there is room",
            discussion: "One request a line, as OpenAI's batches have them: docs/batches.md shows one. \(isYours)",
            positionals: [batchInput], options: [.batchEndpoint, .batchMetadata, .watch] + asking),
        CommandSpecification(name: .batchStatus, summary: "show how far a batch is", positionals: [batch], options: asking),
        CommandSpecification(
            name: .batchList, summary: "list your batches, the newest first", options: [.batchLimit] + asking),
        CommandSpecification(
            name: .batchWatch, summary: "follow a batch to its end",
            discussion: "Exit 0 if every line was answered, 1 otherwise. A node that is away for a while is waited for.",
            positionals: [batch], options: asking),
        CommandSpecification(
            name: .batchCancel, summary: "end a batch; what is answered by then stays", positionals: [batch], options: asking
        ),
        CommandSpecification(
            name: .batchFetch, summary: "download a batch's answers",
            discussion: "Broken off, it goes on where it stopped when it is run again.", positionals: [batch],
            options: [.batchOutput, .batchErrors, .overwrite] + asking),
        CommandSpecification(
            name: .batchExport, summary: "bring a lost node's batches to a folder, for batch import",
            discussion: "Run it where the node's disk is, as the node's user. The node, should it live, stops work on them.",
            positionals: [exportedBatches], options: [.config]),
        CommandSpecification(
            name: .batchImport, summary: "have a node go on with the batches of another one of its site",
            discussion: "Run it at the node that is to go on, as its user. Answers and ids stay as they are.",
            positionals: [importedBatches], options: [.config]),
        CommandSpecification(
            name: .provenance, summary: "print the signed record of your request: which model answered it",
            discussion: "Keep it in a file; verify checks it, without any node. See docs/provenance.md. \(isYours)",
            positionals: [requestID], options: [.node, .tokenFile]),
        CommandSpecification(
            name: .verify, summary: "check the record of a request, offline",
            discussion: "Says in a line what is proven, or exits with 1 and says what is wrong.", positionals: [recordFile],
            options: [.rootFile, .requestBody, .json]),
        CommandSpecification(
            name: .peers, summary: "list the other nodes and the links to them", discussion: needsToken, options: asking),
        CommandSpecification(
            name: .check, summary: "say what is wrong in a configuration, topology, scenario or study",
            discussion: """
                Exit 0 if nothing is, 2 otherwise. Files that it names must be readable.

                With --policy it tells instead where a user's requests for a model may run and why not elsewhere: as a running \
                node sees it (role viewer), or for the models of FILE alone. Exit 1 if they may run nowhere.
                """,
            positionals: [file], lastIsOptional: true,
            options: [.json, .fields, .policy, .asUser, .policyModel, .domain, .groups, .dataClass, .node, .tokenFile]),
        CommandSpecification(
            name: .doctor, summary: "say what keeps a node from working, and what to do about it",
            discussion: "For a node that runs and for one that was not started yet; exit 1 if something fails.",
            options: [.doctorConfig, .firewall, .json, .wide]),
        CommandSpecification(
            name: .login, summary: "log in at a federation, by your browser",
            discussion: "Asks consent for all sites at once; the tokens are kept in ~/.config/meshnode/tokens.json.",
            options: [.node, .loginIssuer, .device, .local, .noBrowser, .force]),
        CommandSpecification(
            name: .token, summary: "print an access token: OPENAI_API_KEY=$(meshnode token)",
            discussion: "Renewed when less than 10 minutes are left. How long it lasts is said on standard error.",
            options: [.node, .federation, .json, .force]),
        CommandSpecification(
            name: .logout, summary: "revoke and delete the tokens of your logins", options: [.federation]),
        CommandSpecification(
            name: .connect, summary: "one local address for your tools, through the nearest node",
            discussion:
                "Holds your login and changes nodes when one fails. While it runs, setup configures clients for it. \(isYours)",
            options: [.node, .tokenFile, .readyFile, .background]),
        CommandSpecification(
            name: .connectStatus, summary: "show its node, the login and recent requests", options: [.json, .wide]),
        CommandSpecification(name: .connectStop, summary: "end it, and remove its service"),
        CommandSpecification(
            name: .setup, summary: "configure a coding agent or another client for a model",
            discussion:
                "Keeps what its configuration has already, and leaves a copy of it as it was. The key is kept in "
                + "~/.config/meshnode/clients.env. docs/clients.md says what each client needs. \(isYours)",
            positionals: [client], options: [.clientModel, .show, .node, .tokenFile]),
        CommandSpecification(
            name: .keysCreate, summary: "make an API key, for tools that take one key",
            discussion: "The key is printed this once. \(isYours)", positionals: [keyName],
            options: [.days, .keyModel, .project, .tokensPerDay, .network] + asking),
        CommandSpecification(
            name: .keysList, summary: "list your API keys", discussion: isYours, options: [.all] + asking),
        CommandSpecification(
            name: .keysRevoke, summary: "end an API key at once", discussion: isYours, positionals: [keyID],
            options: [.node, .tokenFile]),
        CommandSpecification(
            name: .federationCreate, summary: "found a federation: its root, issuer and trust bundle",
            discussion:
                "With --site it sets up the first node too, which takes the others in. The root's key is encrypted by the "
                + "passphrase in MESHNODE_PASSPHRASE or --passphrase-file, or asked for. docs/federation.md explains it.",
            positionals: [federationName],
            options: [
                .foundingDirectory, .validDays, .passphraseFile, .keyURI, .caCertificate, .caKey, .requestOut,
                .certificateIn,
                .firstSite, .nodeName, .nodeDirectory, .vouchedDomain,
            ] + OptionSpecification.settingUp + [.json]),
        CommandSpecification(
            name: .federationInvite, summary: "invite a site: prints the token for its facility",
            discussion: "Asks a registration authority (--node). Needs the role operator.", positionals: [invitedSite],
            options: [.nodes, .expires, .vouchedDomain, .addNodes, .inviteAddress] + asking),
        CommandSpecification(
            name: .federationInvites, summary: "list invitations by which somebody may still join",
            discussion: "At a registration authority (--node). \(needsOperator)", options: [.withdrawn] + asking),
        CommandSpecification(
            name: .federationJoin, summary: "join a federation by an invitation",
            discussion:
                "Makes the key here, has it certified, writes node.json5 with what it found on this machine, and checks it. "
                + "Interrupted, the same command goes on. With an authority that is offline: --csr-out, then --cert-in.",
            positionals: [invitation], lastIsOptional: true,
            options: [.nodeName, .joinDirectory] + OptionSpecification.settingUp + [
                .requestOut, .certificateIn, .pin, .joiningSite, .joiningFederation, .json,
            ]),
        CommandSpecification(
            name: .federationSign, summary: "certify a node by hand, where the issuer is kept offline",
            discussion: "Writes what the facility gives to join --cert-in.", positionals: [request],
            options: [.signingDirectory, .signedSite, .signedNode, .vouchedDomain, .nodes, .seedNode, .out]),
        CommandSpecification(
            name: .drain, summary: "have other nodes send no requests to a node",
            discussion: "Its own users are served by other sites meanwhile. Until: meshnode undrain. \(needsOperator)",
            options: [.waitForEnd, .drainTimeout] + asking),
        CommandSpecification(
            name: .undrain, summary: "let a node take requests again", discussion: needsOperator, options: asking),
        CommandSpecification(
            name: .block, summary: "block a peer, user, key or model at one node, at once",
            discussion: "Requests under way end within 5 s with an error that says so. Kept over restarts. \(needsOperator)",
            positionals: [blockKind, blockSubject], options: [.blockReason, .duration] + asking),
        CommandSpecification(
            name: .unblock, summary: "lift a block: unblock ID, or unblock KIND SUBJECT", discussion: needsOperator,
            positionals: [blockOrKind, unblockSubject], lastIsOptional: true, options: asking),
        CommandSpecification(
            name: .blocks, summary: "list what is blocked at a node", discussion: needsOperator, options: asking),
        CommandSpecification(
            name: .isolate, summary: "let a node serve its own users by its own models alone",
            discussion: "Nothing of other nodes' is run, and nothing sent to them. Kept over restarts. \(needsOperator)",
            options: [.blockReason, .duration, .off] + asking),
        CommandSpecification(
            name: .pin, summary: "have a node keep one of its models running",
            discussion: "It is started where it does not run, and never released. Kept over restarts. \(needsOperator)",
            positionals: [model], options: [.off] + asking),
        CommandSpecification(
            name: .purge, summary: "have a node forget a user: receipts, records, keys",
            discussion: "One node at a time. The audit log stays, and says that it was done: docs/data.md. \(needsOperator)",
            options: [.purgedUser] + asking),
        CommandSpecification(
            name: .logLevel, summary: "show or set the least that a running node logs",
            discussion: "Until the node ends; log.level in its configuration holds from its start. \(needsOperator)",
            positionals: [logLevel], lastIsOptional: true, options: asking),
        CommandSpecification(
            name: .backup, summary: "copy all that makes a node, while it runs",
            discussion:
                "With --config also that file and all that it names, keys and certificates among them: keep the copy as safe as the "
                + "node. docs/backup.md says what is in it.",
            positionals: [backupTarget], options: [.stateConfig, .stateDirectory]),
        CommandSpecification(
            name: .restore, summary: "put a backup in the place of a node's state",
            discussion:
                "What was there is set aside in a folder of its own. Generation, audit log and revocations do not go back in time.",
            positionals: [backupSource], options: [.stateConfig, .stateDirectory]),
        CommandSpecification(
            name: .auditList, summary: "show the newest entries of a node's audit log", discussion: needsOperator,
            options: [.limit, .after] + asking),
        CommandSpecification(
            name: .auditVerify, summary: "check the audit log, by itself and against what others witnessed",
            discussion: "Reads the files, on the node's own machine. Exit 1, with the first entry that is wrong, if one is.",
            options: [.config, .witness, .tokenFile, .json]),
        CommandSpecification(
            name: .federationMembers, summary: "list who is in the federation, and what is revoked", discussion: needsToken,
            options: asking),
        CommandSpecification(
            name: .federationRenew, summary: "have a node renew its certificate now",
            discussion: "Nodes do so by themselves at half life. Needs the role operator.", options: asking),
        CommandSpecification(
            name: .federationRevoke, summary: "end a site's or a node's place in the federation",
            discussion:
                "Through a registration authority (--node); or signed here by the federation's issuer (--directory) and "
                + "handed to any node. Needs the role operator.", positionals: [member],
            options: [.reason, .directory] + asking),
        CommandSpecification(
            name: .federationRollover, summary: "let a new root take over from the old",
            discussion:
                "start: both roots; switch: certificates under the new one; finish: the old root is dropped. Each is "
                + "refused until every node that is alive has come along. See docs/federation.md. Needs the role operator.",
            positionals: [rolloverPhase],
            options: [.directory, .passphraseFile, .keyURI, .nextKeyURI, .waitSeconds] + asking),
        CommandSpecification(
            name: .federationSiteRoot, summary: "let a site's own authority certify its nodes",
            discussion:
                "A new bundle, signed by the federation's root: that authority is good for the nodes of SITE and for no other name. "
                + "Needs the role operator.",
            positionals: [ownedSite],
            options: [.siteRoot, .removed, .directory, .passphraseFile, .keyURI] + asking),
        GlobusSetupCommand.specification,
        CommandSpecification(
            name: .globusRegister, summary: "register our functions with Globus Compute, once",
            discussion: "Their ids are kept in the node's state directory; a second run registers nothing new.",
            options: [.config, .isPublic, .group, .oldWorkers, .force, .json]),
        CommandSpecification(
            name: .globusCheck, summary: "try what requests through Globus Compute need, step by step",
            discussion:
                "Token, scope, endpoints, every function, and one answer of each model through the running node's callback. "
                + "It starts a job where none runs. Exit 1 if a step fails.",
            options: [.config, .taskTimeout, .json, .wide]),
        CommandSpecification(
            name: .completions, summary: "print a shell's completions: bash, zsh or fish",
            discussion:
                "bash: source <(meshnode completions bash). zsh: put them into a file _meshnode in a folder of $fpath. fish: into "
                + "~/.config/fish/completions/meshnode.fish.", positionals: [shell]),
        CommandSpecification(
            name: .manual, summary: "print or write the manual pages",
            discussion: "To read one: meshnode manual status | man -l -", positionals: [manualCommand], lastIsOptional: true,
            options: [.manualDirectory]),
        CommandSpecification(
            name: .emulateInference, summary: "a simulated inference server, as topologies use them",
            discussion: "Answers with made-up text and says so in every answer.",
            options: [
                .address, .port, .readyFile, .model, .firstState, .timeToFirstToken, .tokensPerSecond, .slots, .startup,
                .failureRate, .contextTokens,
            ],
            isStandIn: true),
        CommandSpecification(
            name: .emulateGlobus, summary: "an emulation of Globus Auth, Groups and Compute",
            discussion: "Speaks their wire formats on one address and runs functions in real Python. Every answer says so.",
            options: [.address, .port, .readyFile, .emulationConfig, .seed], isStandIn: true),
    ]
}
