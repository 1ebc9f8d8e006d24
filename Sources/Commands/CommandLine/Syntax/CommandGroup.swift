/// Commands for one kind of work, as `meshnode --help` lists them. Each command is in one row of one group.
struct CommandGroup {
    /// Related commands that share a line.
    struct Row {
        let commands: [CommandName]
        let summary: String

        init(_ commands: [CommandName], _ summary: String) {
            self.commands = commands
            self.summary = summary
        }

        /// The commands in short: `keys` for all commands that start with that word, `federation create, join` for some of them.
        var label: String {
            var names: [String] = []
            var previousWord = ""
            for command in commands {
                let word = command.words[0]
                let hasAll = CommandName.allCases.allSatisfy { $0.words[0] != word || commands.contains($0) }
                if word != previousWord {
                    names.append(hasAll ? word : command.rawValue)
                } else if !hasAll {
                    names += command.words.dropFirst()
                }
                previousWord = word
            }
            return names.joined(separator: ", ")
        }
    }

    let title: String
    let rows: [Row]

    var commands: [CommandSpecification] {
        rows.flatMap(\.commands).compactMap { name in CommandSpecification.all.first { $0.name == name } }
    }

    fileprivate static let usersTitle = "Use models"

    static let all = [
        CommandGroup(
            title: "Share your own models",
            rows: [
                Row([.share, .shareStop, .hostname], "start here: run a node on a workstation or a login node"),
                Row([.add, .remove], "offer a service's models, or run a model as jobs"),
                Row([.usersAdd, .usersLink, .usersList, .usersRemove], "let people in, with a login link or an API key"),
            ]),
        CommandGroup(
            title: usersTitle,
            rows: [
                Row(
                    [.login, .logout, .token, .keysCreate, .keysList, .keysExtend, .keysRevoke],
                    "log in, and get a login token or an API key"),
                Row(
                    [.models, .setup, .connect, .connectStatus, .connectStop],
                    "list the models, and point your tools at them"),
                Row(
                    [
                        .batchSubmit, .batchStatus, .batchList, .batchWatch, .batchCancel, .batchFetch, .batchRetry,
                        .batchAsk, .batchDelete, .batchExport, .batchImport,
                    ],
                    "run a table or many requests on spare capacity"),
                Row([.provenance, .verify], "show which site answered, and what it claimed to run"),
            ]),
        CommandGroup(
            title: "Run a node",
            rows: [
                Row([.serve, .reload, .check, .doctor, .logLevel], "run it, check its configuration, find its problems"),
                Row(
                    [.jobs, .jobsLog, .jobsCancel, .jobsAttach, .globusSetup, .globusRegister, .globusCheck],
                    "manage its jobs, and set up Globus Compute"),
                Row([.drain, .undrain, .pin, .stop, .probe, .variant], "take it out of service; manage a model"),
                Row([.block, .unblock, .blocks, .isolate, .issuers], "block users or sites; list identity providers"),
                Row([.backup, .restore, .purge, .auditList, .auditVerify], "manage its stored data and its audit log"),
            ]),
        CommandGroup(
            title: "Run a federation",
            rows: [
                Row([.federationCreate, .federationJoin, .federationLeave], "start, join or leave a federation"),
                Row([.federationInvite, .federationInvites, .federationSign], "admit sites"),
                Row([.federationMembers, .federationReach, .federationRevoke], "list, contact and remove members"),
                Row([.federationRenew, .federationRollover, .federationSiteRoot], "manage certificates and roots"),
            ]),
        CommandGroup(
            title: "Look at the mesh",
            rows: [
                Row([.status, .top, .peers], "show current problems, load and connections"),
                Row([.events, .history], "show what has changed"),
                Row([.route, .why, .receipts], "show where requests go, and why"),
                Row([.usage, .usageReport, .usageSites, .usageDisputes, .usageStatements], "show who used how much"),
            ]),
        CommandGroup(
            title: "Try it out",
            rows: [
                Row([.demo, .up], "run a federation on this machine"),
                Row([.simulate, .emulateInference, .emulateGlobus], "run scenarios, or stand-ins for servers and Globus"),
                Row([.manual, .completions], "print man pages, and completions for your shell"),
            ]),
    ]
}

extension CommandName {
    /// Whether the command is for those who use models, and not for operators.
    package var isForUsers: Bool {
        CommandGroup.all.contains { $0.title == CommandGroup.usersTitle && $0.rows.contains { $0.commands.contains(self) } }
    }
}
