import Base

/// The declaration of a command, from which both help and parsing are derived.
package struct CommandSpecification: Sendable {
    package var name: CommandName
    package var summary: String
    var discussion = ""
    /// Positional arguments. All are required, except the last if `lastIsOptional` is set.
    var positionals: [PositionalSpecification] = []
    var lastIsOptional = false
    /// Whether the last positional argument may be repeated.
    var lastRepeats = false
    package var options: [OptionSpecification] = []
    /// Whether this is an emulator for tests and demos, which error messages do not suggest.
    var isEmulator = false
}

extension CommandSpecification {
    private static let clientOptions: [OptionSpecification] = [.node, .tokenFile, .json, .wide]
    private static let needsViewer = "Needs the role viewer."
    private static let needsOperator = "Needs the role operator."

    /// All commands. `CommandGroup` arranges them for help.
    package static let all: [CommandSpecification] = [
        CommandSpecification(
            name: .demo, summary: "run three sites on this machine, ready to use",
            discussion: "Uses free ports, and suggests what to try. Ctrl-C stops everything."),
        CommandSpecification(
            name: .up, summary: "run a federation described in a file, one process per node",
            discussion:
                "Waits until all nodes know each other's models, and gives up after 60 s without progress. The nodes stop when the "
                + "command exits. For topology files, see \(ManualPage.configuration).",
            positionals: [topology], options: [.state, .readyFile, .restart]),
        CommandSpecification(
            name: .simulate, summary: "run scenarios and studies, and check their expectations",
            discussion: """
                Runs real gossip on a virtual network, or real routing or scaling at virtual sites, in virtual time; the same \
                seed gives identical output. Exit 1 if an expectation fails: the last line names it, the step \
                and the seed. See \(ManualPage.simulationFiles).
                """,
            positionals: [scenario], lastRepeats: true,
            options: [.simulationSeed, .simulationSeeds, .recordedRequests, .json, .trace]),
        CommandSpecification(
            name: .share, summary: "serve this machine's models to your network",
            discussion:
                "Runs a node that finds Ollama, vLLM or llama.cpp, unless this machine is a cluster's login node. "
                + "Use meshnode add for other models, and meshnode users add to let people in. The first run creates a federation "
                + "with one site in ~/.local/state/meshnode, where your other commands find it. See \(ManualPage.share).",
            options: [
                .server, .sharedAPI, .advertiseAPI, .sharedMesh, .advertiseMesh, .sharedSite, .localDirectory, .systemd,
            ]),
        CommandSpecification(
            name: .shareStop, summary: "end the node of meshnode share, as Ctrl-C does",
            discussion: "Use it if the node no longer has a terminal. It lists the jobs that keep running."),
        CommandSpecification(
            name: .hostname, summary: "give the node of meshnode share another host name or address",
            discussion:
                "New login links use this name. Clients must trust a new root certificate for it. Earlier names keep working.",
            positionals: [hostName], options: [.config]),
        AddOptions.specification, AddOptions.removal,
        CommandSpecification(
            name: .serve, summary: "run one node",
            discussion: "For the settings of its file, see \(ManualPage.configuration).",
            options: [.config]),
        CommandSpecification(
            name: .reload, summary: "make a running node apply its changed configuration",
            discussion:
                "Prints what is applied, and what needs a restart. If the file has errors, nothing changes and the exit status is 2. "
                + needsOperator,
            options: clientOptions),
        CommandSpecification(
            name: .status, summary: "show problems, then a summary of sites and models",
            discussion:
                "This is one node's view. That node asks the others about their clocks and disks. \(needsViewer)",
            options: [.withoutSite] + clientOptions),
        CommandSpecification(
            name: .top, summary: "watch requests, tokens and queues by model and site",
            discussion:
                "Requests and tokens cover the node's own users; slots cover the whole mesh. Press q to quit. \(needsViewer)",
            options: [.once, .pause] + clientOptions),
        CommandSpecification(
            name: .events, summary: "show mesh events, one per line",
            discussion:
                "Shows the node's latest 1024 events. --follow streams new ones, across node restarts. \(needsViewer)",
            options: [.follow, .eventsSince, .eventKind, .afterEvent] + clientOptions),
        CommandSpecification(
            name: .history, summary: "show when nodes and models changed their state",
            discussion: "Covers the last week, as seen by one node. \(needsViewer)",
            options: [.historySite, .historyModel] + clientOptions),
        CommandSpecification(
            name: .models, summary: "list the models and where they are", options: clientOptions),
        CommandSpecification(
            name: .route, summary: "show where a request for a model would go, and why", discussion: needsViewer,
            positionals: [model], options: [.routedUser, .routedTokens, .explain] + clientOptions),
        CommandSpecification(
            name: .why, summary: "trace one request across the sites that handled it",
            discussion:
                "Shows the reason for its route, and its attempts, timings and outcome. Ask its entry node (X-Mesh-Entry), or "
                + "a node that ran it. \(needsViewer)",
            positionals: [requestID], options: clientOptions),
        CommandSpecification(
            name: .receipts, summary: "show where requests went, and why",
            discussion:
                "With ID, the command shows one receipt in detail. See \(ManualPage.troubleshooting). \(needsViewer)",
            positionals: [receipt], lastIsOptional: true,
            options: [.receiptLimit, .receiptModel, .receiptSite, .receiptReason, .receiptOutcome, .receiptSince, .replay]
                + clientOptions),
        CommandSpecification(
            name: .usage, summary: "show usage by user, model and site",
            discussion:
                "Counts a node and its replicas; see \(ManualPage.usage). \(needsViewer) With --own, any user may ask.",
            options: [.usageParts, .usageScope, .usageSince, .usageUntil, .ownUsage, .partialUsage, .csv] + clientOptions),
        CommandSpecification(
            name: .usageReport, summary: "show a month's usage by institution and project", discussion: needsViewer,
            options: [.month, .usageScope, .partialUsage, .csv] + clientOptions),
        CommandSpecification(
            name: .usageSites, summary: "show what this site served for each other site and received, by day",
            discussion: "Counts all nodes of the site, and whole days in UTC: by default the last 30. \(needsViewer)",
            options: [.usageSince, .usageUntil, .csv] + clientOptions),
        CommandSpecification(
            name: .usageDisputes, summary: "list requests whose usage a node and a peer have recorded differently",
            discussion: "For the causes, see \(ManualPage.usage). \(needsViewer)", options: [.limit] + clientOptions),
        CommandSpecification(
            name: .usageStatements, summary: "list the usage statements that a node's peers have signed",
            discussion: needsViewer, options: [.limit] + clientOptions),
        CommandSpecification(
            name: .batchSubmit, summary: "submit a table or a file of requests, to run on spare capacity",
            discussion:
                "With --model, the file is a table, such as CSV or RIS, or a list of prompts; see \(ManualPage.tables). Otherwise it has one "
                + "request per line, in OpenAI's batch format; see \(ManualPage.batches). "
                + "Several files are the parts of one table.",
            positionals: [batchInput], lastRepeats: true,
            options: OptionSpecification.tableOptions + [
                .anyVariant, .dataClass, .project, .batchEndpoint, .batchMetadata, .watch,
            ]
                + clientOptions),
        CommandSpecification(
            name: .batchStatus, summary: "show a batch's progress, and for a table its question", positionals: [batch],
            options: clientOptions),
        CommandSpecification(
            name: .batchList, summary: "list your batches, the newest first", options: [.batchLimit] + clientOptions),
        CommandSpecification(
            name: .batchWatch, summary: "follow a batch until it finishes",
            discussion: "Exit 0 if every line succeeded, 1 otherwise. Waits for a node that is temporarily unreachable.",
            positionals: [batch], options: clientOptions),
        CommandSpecification(
            name: .batchCancel, summary: "cancel a batch; completed results are kept", positionals: [batch],
            options: clientOptions
        ),
        CommandSpecification(
            name: .batchFetch, summary: "download a batch's results",
            discussion:
                "A table comes as CSV, with the answers that it has so far. For other results, run this again to resume a download.",
            positionals: [batch], options: [.batchOutput, .batchErrors, .overwrite] + clientOptions),
        CommandSpecification(
            name: .batchRetry, summary: "run a table's failed rows again",
            discussion: "Prints the id of a new batch, whose table also has the earlier answers.", positionals: [batch],
            options: [.tableModel] + OptionSpecification.sampling.map(\.option) + [.anyVariant, .watch] + clientOptions),
        CommandSpecification(
            name: .batchAsk, summary: "ask a new question about the table of an earlier batch",
            discussion:
                "Prints the id of a new batch. That batch has the earlier rows, answers and data label, but not the earlier options. "
                + "The first question's answer becomes the column answer_1, for --prompt and --where.",
            positionals: [batch],
            options: OptionSpecification.questionOptions + [.firstRows, .anyVariant, .dataClass, .project, .watch]
                + clientOptions),
        CommandSpecification(
            name: .batchDelete, summary: "delete a batch that has ended, with its results",
            discussion: "Batches that batch ask has made from it keep their own copy of the rows and answers.",
            positionals: [batch],
            options: clientOptions),
        CommandSpecification(
            name: .batchExport, summary: "export a lost node's batches to a directory, for batch import",
            discussion:
                "Run it where the node's disk is, as the node's user. If the node is still running, it stops processing the batches.",
            positionals: [exportedBatches], options: [.config]),
        CommandSpecification(
            name: .batchImport, summary: "resume the batches of another node of the same site",
            discussion: "Run it on the node that takes over, as its user. Results and ids are preserved.",
            positionals: [importedBatches], options: [.config]),
        CommandSpecification(
            name: .provenance, summary: "print the signed record of your request",
            discussion:
                "The record shows which site answered and what it claimed to run. meshnode verify checks it offline. "
                + "See \(ManualPage.provenance).",
            positionals: [requestID], options: [.node, .tokenFile]),
        CommandSpecification(
            name: .verify, summary: "check the record of a request, offline",
            discussion:
                "Prints which site answered and what it claimed to run, or reports the problem and exits with 1. "
                + "Nothing checks that the site's claim is true.",
            positionals: [recordFile],
            options: [.rootFile, .requestBody, .json]),
        CommandSpecification(
            name: .peers, summary: "list the other nodes and the connections to them", discussion: needsViewer,
            options: clientOptions),
        CommandSpecification(
            name: .check, summary: "validate a configuration, topology, scenario or study",
            discussion: """
                Exit 0 if the file is valid, 2 otherwise. Files that it refers to must be readable.

                With --policy, the command shows where a user's requests for a model may run, and why not elsewhere. It asks a \
                running node, which needs the role viewer, or looks only at the models of FILE. Exit 1 if they may run nowhere.
                """,
            positionals: [file], lastIsOptional: true,
            options: [.json, .fields, .policy, .asUser, .policyModel, .domain, .groups, .dataClass, .node, .tokenFile]),
        CommandSpecification(
            name: .doctor, summary: "diagnose a node's problems and suggest fixes",
            discussion: "Works whether or not the node is running. Exit 1 if a check fails.",
            options: [.doctorConfig, .firewall, .submitJobs, .json, .wide]),
        CommandSpecification(
            name: .login, summary: "log in to a federation in your browser",
            discussion:
                "Asks for your consent for all sites at once, and stores the login tokens in ~/.config/meshnode/tokens.json.",
            options: [.node, .loginIssuer, .device, .local, .noBrowser, .force]),
        CommandSpecification(
            name: .token, summary: "print your login token: MESHNODE_KEY=$(meshnode token)",
            discussion:
                "Refreshes the token if less than 10 minutes are left. Its remaining lifetime is printed on standard error.",
            options: [.node, .federation, .json, .force]),
        CommandSpecification(
            name: .logout, summary: "revoke and delete your login tokens", options: [.federation]),
        CommandSpecification(
            name: .connect, summary: "run a local proxy that connects your tools to the nearest node",
            discussion:
                "Uses your login and fails over between nodes. While it runs, meshnode setup points clients at it.",
            options: [.node, .connectTokenFile, .readyFile, .background]),
        CommandSpecification(
            name: .connectStatus, summary: "show the proxy's node, login and recent requests", options: [.json, .wide]),
        CommandSpecification(name: .connectStop, summary: "stop the proxy and remove its service"),
        CommandSpecification(
            name: .setup, summary: "configure a coding agent or another client for a model",
            discussion:
                "Preserves the client's existing settings and saves a backup of them. It uses your API key in MESHNODE_KEY, or "
                + "creates one, and stores it in ~/.config/meshnode/clients.env. For what each client needs, see \(ManualPage.clients).",
            positionals: [client], options: [.clientModel, .embeddingModel, .show, .node, .tokenFile]),
        CommandSpecification(
            name: .keysCreate, summary: "create an API key, for tools that need a fixed key",
            discussion: "The key is printed only once.", positionals: [keyName],
            options: [.days, .keyModel, .project, .tokensPerDay, .network] + clientOptions),
        CommandSpecification(
            name: .keysList, summary: "list your API keys", options: [.all] + clientOptions),
        CommandSpecification(
            name: .keysExtend, summary: "give an API key a new lifetime",
            discussion: "The key itself stays the same. \(needsOperator)", positionals: [keyID],
            options: [.days] + clientOptions),
        CommandSpecification(
            name: .keysRevoke, summary: "revoke an API key immediately", positionals: [keyID],
            options: [.node, .tokenFile]),
        CommandSpecification(
            name: .usersAdd, summary: "add a person, without an identity provider",
            discussion:
                "Prints a login link for the users' page. The link works once, and logs its browser in for a year. See \(ManualPage.share). "
                + needsOperator,
            positionals: [userName], options: [.withKey, .linkLifetime] + clientOptions),
        CommandSpecification(
            name: .usersLink, summary: "make another login link or API key for a person",
            discussion: "A new login link replaces an unused one. \(needsOperator)", positionals: [userName],
            options: [.withKey, .linkLifetime, .logOut] + clientOptions),
        CommandSpecification(
            name: .usersList, summary: "list the people who were added", discussion: needsOperator, options: clientOptions),
        CommandSpecification(
            name: .usersRemove, summary: "remove a person, immediately",
            discussion:
                "Their API keys, logins, requests and batches end. To delete their data, run meshnode purge. \(needsOperator)",
            positionals: [userName], options: clientOptions),
        CommandSpecification(
            name: .federationCreate, summary: "create a federation: its root, issuer and trust bundle",
            discussion:
                "With --site it also sets up the first node, which admits the others. The root key is encrypted with the "
                + "passphrase in MESHNODE_PASSPHRASE or --passphrase-file, or entered at a prompt. See \(ManualPage.federation).",
            positionals: [federationName],
            options: [
                .foundingDirectory, .validDays, .passphraseFile, .keyURI, .caCertificate, .caKey, .requestOut,
                .certificateIn,
                .firstSite, .nodeName, .nodeDirectory, .vouchedDomain,
            ] + OptionSpecification.nodeSetupOptions + [.json]),
        CommandSpecification(
            name: .federationInvite, summary: "print an invitation for a new site",
            discussion: "Asks a registration authority (--node). Needs the role operator.", positionals: [invitedSite],
            options: [.nodes, .expires, .vouchedDomain, .addNodes, .inviteAddress] + clientOptions),
        CommandSpecification(
            name: .federationInvites, summary: "list open invitations",
            discussion: "Asks a registration authority (--node). \(needsOperator)", options: [.withdrawn] + clientOptions),
        CommandSpecification(
            name: .federationJoin, summary: "join a federation with an invitation",
            discussion:
                "Generates the key locally, obtains a certificate, writes node.json5 from what it detects on this machine, and checks it. "
                + "An existing node keeps its settings, users and data. If the command is interrupted, run it again to resume. "
                + "If the federation signs certificates offline, use --csr-out, then --cert-in.",
            positionals: [invitation], lastIsOptional: true,
            options: [.nodeName, .joinDirectory, .offerModels] + OptionSpecification.nodeSetupOptions + [
                .requestOut, .certificateIn, .pin, .joiningSite, .joiningFederation, .json,
            ]),
        CommandSpecification(
            name: .federationLeave, summary: "leave a federation, and keep running as a single site",
            discussion:
                "Reverses join: the node keeps its settings, users and data. If the command is interrupted, run it again.",
            options: [AddOptions.config, .leavingDirectory, .leaveMembers, .json]),
        CommandSpecification(
            name: .federationSign, summary: "sign a node's certificate manually, with an offline issuer",
            discussion: "Writes the file that the facility passes to join --cert-in.", positionals: [request],
            options: [.signingDirectory, .signedSite, .signedNode, .vouchedDomain, .nodes, .seedNode, .out]),
        CommandSpecification(
            name: .drain, summary: "stop other nodes from sending requests to a node",
            discussion:
                "Other sites serve the node's users until you run meshnode undrain. With --from or --until, the node announces maintenance: "
                + "other sites start its models beforehand, and it ends its own jobs. \(needsOperator)",
            options: [.drainFrom, .drainUntil, .waitUntilDrained, .drainTimeout] + clientOptions),
        CommandSpecification(
            name: .undrain, summary: "let a node accept requests again", discussion: needsOperator, options: clientOptions),
        CommandSpecification(
            name: .block, summary: "block a peer, user, key or model at one node, immediately",
            discussion:
                "In-flight requests fail within 5 s with an error that names the cause. The block survives a restart. \(needsOperator)",
            positionals: [blockKind, blockSubject], options: [.requiredBlockReason, .duration] + clientOptions),
        CommandSpecification(
            name: .unblock, summary: "lift a block: unblock ID, or unblock KIND SUBJECT", discussion: needsOperator,
            positionals: [blockOrKind, unblockSubject], lastIsOptional: true, options: clientOptions),
        CommandSpecification(
            name: .blocks, summary: "list what is blocked at a node", discussion: needsOperator, options: clientOptions),
        CommandSpecification(
            name: .issuers, summary: "show which OpenID providers may identify the users of which domains",
            discussion: needsViewer,
            options: clientOptions),
        CommandSpecification(
            name: .isolate, summary: "restrict a node to its own users and its own models",
            discussion:
                "The node neither accepts requests from other nodes nor sends them any, even after a restart. \(needsOperator)",
            options: [.blockReason, .duration, .off] + clientOptions),
        CommandSpecification(
            name: .pin, summary: "keep one of a node's models running",
            discussion:
                "The node starts the model if necessary, and never frees its GPUs. The pin survives a restart. \(needsOperator)",
            positionals: [model], options: [.off] + clientOptions),
        CommandSpecification(
            name: .stop, summary: "free the GPUs of one of a node's models",
            discussion:
                "The model's jobs end after their last request. The next request starts the model again. \(needsOperator)",
            positionals: [model], options: clientOptions),
        CommandSpecification(
            name: .probe, summary: "check the answers of the servers of one of a node's models",
            discussion: "Asks a few fixed questions, and exits with 1 if a server fails or is not probed. \(needsOperator)",
            positionals: [model], options: clientOptions),
        CommandSpecification(
            name: .variant, summary: "move a model's embeddings to another variant",
            discussion: "Users must then rebuild their indexes. \(needsOperator)",
            positionals: [model, variant], options: clientOptions),
        CommandSpecification(
            name: .jobs, summary: "list the scheduler jobs of a node's models",
            discussion: "Shows why each job runs or has ended; see \(ManualPage.jobs). \(needsViewer)",
            options: clientOptions),
        CommandSpecification(
            name: .jobsLog, summary: "show the end of a job's log", discussion: needsOperator, positionals: [job],
            options: clientOptions),
        CommandSpecification(
            name: .jobsCancel, summary: "end a job after its last request",
            discussion: "Another job takes its place if one is needed. \(needsOperator)", positionals: [job],
            options: clientOptions),
        CommandSpecification(
            name: .jobsAttach, summary: "write a script that attaches a server by hand",
            discussion: "The script runs on any machine that reaches the node's mesh port. \(needsOperator)",
            positionals: [model], options: [.attachScript] + clientOptions),
        CommandSpecification(
            name: .purge, summary: "delete a user's receipts, records and keys from one node",
            discussion:
                "The audit log is kept and records the purge; see \(ManualPage.data). \(needsOperator)",
            options: [.purgedUser] + clientOptions),
        CommandSpecification(
            name: .logLevel, summary: "show or set a running node's log level",
            discussion:
                "The level lasts until the node stops. At startup, log.level in its configuration applies. \(needsOperator)",
            positionals: [logLevel], lastIsOptional: true, options: clientOptions),
        CommandSpecification(
            name: .backup, summary: "back up a node's state while it runs",
            discussion:
                "--config adds that file and all files it refers to, including keys and certificates: protect the backup like the "
                + "node. For meshnode share, the backup also has the root key. See \(ManualPage.backup).",
            positionals: [backupTarget], options: [.stateConfig, .stateDirectory, .withoutBatches]),
        CommandSpecification(
            name: .restore, summary: "replace a node's state with a backup",
            discussion:
                "The previous state is moved to a separate directory. The audit log, the revocations and the version of "
                + "the node's gossip records are not rolled back. "
                + "On a new machine, the command restores the whole node of meshnode share.",
            positionals: [backupSource], options: [.stateConfig, .stateDirectory, .localDirectory, .withoutBatches]),
        CommandSpecification(
            name: .auditList, summary: "show the newest entries of a node's audit log", discussion: needsOperator,
            options: [.limit, .after] + clientOptions),
        CommandSpecification(
            name: .auditVerify, summary: "check a node's audit log for alterations",
            discussion:
                "Reads the files on the node's own machine. If an entry is invalid, it reports the first and exits with 1. "
                + "--witness needs the role viewer at that node.",
            options: [.config, .witness, .tokenFile, .json]),
        CommandSpecification(
            name: .federationMembers, summary: "list the federation's members and revocations", discussion: needsViewer,
            options: clientOptions),
        CommandSpecification(
            name: .federationRenew, summary: "renew a node's certificate now",
            discussion: "Nodes renew automatically halfway through the certificate's lifetime. Needs the role operator.",
            options: clientOptions),
        CommandSpecification(
            name: .federationReach, summary: "contact a node at its new address",
            discussion:
                "Needed only if both nodes have new addresses. They then remember each other. Needs the role operator.",
            positionals: [meshAddress], options: clientOptions),
        CommandSpecification(
            name: .federationRevoke, summary: "revoke a site's or a node's membership",
            discussion:
                "Asks a registration authority (--node). With --directory, the command signs the revocation itself, and "
                + "can submit it to any node. Needs the role operator.", positionals: [member],
            options: [.reason, .directory] + clientOptions),
        CommandSpecification(
            name: .federationRollover, summary: "replace the federation's root with a new one",
            discussion:
                "After start, nodes trust both roots. After switch, they get certificates under the new root. finish removes the old "
                + "root, and status shows the progress. Each step is refused until every live node has completed the previous "
                + "one. See \(ManualPage.roots). Needs the role operator.",
            positionals: [rolloverPhase],
            options: [.directory, .passphraseFile, .keyURI, .nextKeyURI, .waitSeconds] + clientOptions),
        CommandSpecification(
            name: .federationSiteRoot, summary: "let a site's own authority certify its nodes",
            discussion:
                "Issues a new bundle, signed by the federation's root, that trusts this authority for the nodes of SITE only. "
                + "Needs the role operator.",
            positionals: [ownedSite],
            options: [.siteRoot, .removed, .directory, .passphraseFile, .keyURI] + clientOptions),
        GlobusSetupOptions.specification,
        CommandSpecification(
            name: .globusRegister, summary: "register MeshNode's functions with Globus Compute, once",
            discussion: "The functions' ids are stored in the node's state directory. A second run registers nothing new.",
            options: [.config, .isPublic, .group, .oldWorkers, .force, .json]),
        CommandSpecification(
            name: .globusCheck, summary: "test each step of a login or a request through Globus",
            discussion:
                "Checks the access token, logins, endpoints, recipes, every function, and one response from each model through "
                + "the running node's callback. "
                + "Starts a job if none is running. Exit 1 if a step fails.",
            options: [.config, .taskTimeout, .json, .wide]),
        CommandSpecification(
            name: .completions, summary: "print a shell's completions",
            discussion:
                "In bash, run source <(meshnode completions bash). For zsh, save them as _meshnode in a folder of $fpath. For fish, save them as "
                + "~/.config/fish/completions/meshnode.fish.", positionals: [shell]),
        CommandSpecification(
            name: .manual, summary: "print or write the man pages",
            discussion: "To read one: meshnode manual status | man -l -", positionals: [manualCommand], lastIsOptional: true,
            options: [.manualDirectory]),
        CommandSpecification(
            name: .emulateInference, summary: "run a simulated inference server, as meshnode up does",
            discussion: "Returns generated text and marks every response as simulated.",
            options: [
                .address, .port, .readyFile, .model, .initialState, .timeToFirstToken, .tokensPerSecond, .slots, .startup,
                .failureRate, .contextTokens,
            ],
            isEmulator: true),
        CommandSpecification(
            name: .emulateGlobus, summary: "emulate Globus Auth, Groups and Compute",
            discussion:
                "Serves the three APIs at one address, and runs functions in real Python. Every response is marked as emulated.",
            options: [.address, .port, .readyFile, .emulationConfig, .seed], isEmulator: true),
    ]
}
