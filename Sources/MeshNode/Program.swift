import Batches
import ClientCommands
import ClientSetup
import CommandLine
import Configuration
import DemoCommands
import DiagnosticCommands
import FederationCommands
import Glibc
import Gossip
import ModelCommands
import OperatingSystem
import Routing
import SimulationCommands
import StateCommands
import ToolCommands
import Transport

@main
struct Program {
    static func main() {
        run()
        Exit.leave(0)
    }

    private static func run() {
        configureAllocator()
        CoreFiles.disable()
        ChildProcess.dieWithParent()
        Signals.block()
        do throws(UsageError) {
            switch try CommandLineParser.parse(Array(CommandLine.arguments.dropFirst()), defaults: SharedNodeDefaults.value)
            {
            case .help(let text): Output.write(text.hasSuffix("\n") ? text : text + "\n")
            case .version: Output.write("meshnode \(Version.text)\n")
            case .run(let invocation): run(invocation)
            }
        } catch {
            fail(UsageError.exitCode, error.description)
        }
    }

    /// Commands compile without the node's own code, and get the little that they need of it from here.
    private static func run(_ invocation: Invocation) {
        let checks = NodeInspector()
        let batchTransfer = BatchTransferCommand { try BatchTransfer(from: $0, to: $1, site: $2).run() }
        do throws(CommandFailure) {
            // `doctor` reports FIPS problems itself.
            if invocation.command != .doctor { try FIPSRequirement.applyFromEnvironment() }
            Width.choose(for: invocation)
            if !invocation.command.startsWithSignalsBlocked { Signals.unblock() }
            switch invocation.command {
            case .demo: try DemoCommand.run(invocation)
            case .up: try UpCommand.run(invocation)
            case .simulate: try SimulateCommand.run(invocation)
            case .serve: try ServeCommand.run(invocation)
            case .share: try ShareCommand.run(invocation, serve: ServeCommand.serve)
            case .shareStop: try ShareStopCommand.run(invocation)
            case .add: try AddCommand.run(invocation, checks: checks)
            case .remove: try RemoveCommand.run(invocation, checks: checks)
            case .hostname: try HostnameCommand.run(invocation)
            case .reload: try ReloadCommand.run(invocation)
            case .status: try StatusCommand.run(invocation)
            case .history: try HistoryCommand.run(invocation)
            case .connect: try ConnectCommand.run(invocation, relayType: EventRelay.self)
            case .connectStatus: try ConnectCommand.status(invocation)
            case .connectStop: try ConnectCommand.stop()
            case .top: try TopCommand.run(invocation)
            case .events: try EventsCommand.run(invocation)
            case .models: try ModelsCommand.run(invocation)
            case .route: try RouteCommand.run(invocation)
            case .why: try WhyCommand.run(invocation)
            case .receipts: try ReceiptsCommand.run(invocation)
            case .usage: try UsageCommand.run(invocation)
            case .usageReport: try UsageCommand.report(invocation)
            case .usageSites: try SiteUsageCommand.run(invocation)
            case .usageDisputes: try UsageCommand.disputes(invocation)
            case .usageStatements: try UsageCommand.statements(invocation)
            case .peers: try PeersCommand.run(invocation)
            case .check: try CheckCommand.run(invocation)
            case .doctor: try DoctorCommand.run(invocation)
            case .login: try LoginCommand.run(invocation)
            case .token: try TokenCommand.run(invocation)
            case .logout: try LogoutCommand.run(invocation)
            case .setup: try SetupCommand.run(invocation, allowEndUsers: EndUserAddition(invocation, checks: checks).allow)
            case .keysCreate: try KeysCommand.create(invocation)
            case .keysList: try KeysCommand.list(invocation)
            case .keysExtend: try KeysCommand.extend(invocation)
            case .keysRevoke: try KeysCommand.revoke(invocation)
            case .usersAdd: try UsersCommand.add(invocation)
            case .usersLink: try UsersCommand.link(invocation)
            case .usersList: try UsersCommand.list(invocation)
            case .usersRemove: try UsersCommand.remove(invocation)
            case .federationCreate: try CreateCommand.run(invocation)
            case .federationInvite: try InviteCommand.run(invocation, checks: checks)
            case .federationInvites: try InviteCommand.list(invocation)
            case .federationJoin: try JoinCommand.run(invocation)
            case .federationLeave: try LeaveCommand.run(invocation)
            case .federationSign: try SignCommand.run(invocation)
            case .drain: try DrainCommand.drain(invocation)
            case .undrain: try DrainCommand.undrain(invocation)
            case .block: try BlockCommands.block(invocation)
            case .unblock: try BlockCommands.unblock(invocation)
            case .issuers: try IssuersCommand.run(invocation)
            case .blocks: try BlockCommands.list(invocation)
            case .isolate: try BlockCommands.isolate(invocation)
            case .pin: try PinCommand.run(invocation)
            case .variant: try VariantCommand.run(invocation)
            case .stop: try StopCommand.run(invocation)
            case .probe: try ProbeCommand.run(invocation)
            case .jobs: try JobsCommand.run(invocation)
            case .jobsLog: try JobsCommand.log(invocation)
            case .jobsCancel: try JobsCommand.cancel(invocation)
            case .jobsAttach: try JobsCommand.attach(invocation)
            case .batchSubmit: try BatchCommand.submit(invocation)
            case .batchStatus: try BatchCommand.status(invocation)
            case .batchList: try BatchCommand.list(invocation)
            case .batchWatch: try BatchCommand.watch(invocation)
            case .batchCancel: try BatchCommand.cancel(invocation)
            case .batchDelete: try BatchCommand.delete(invocation)
            case .batchRetry: try BatchCommand.retry(invocation)
            case .batchAsk: try BatchCommand.ask(invocation)
            case .batchFetch: try BatchFetch.run(invocation)
            case .batchExport: try batchTransfer.exportBatches(invocation)
            case .batchImport: try batchTransfer.importBatches(invocation)
            case .provenance: try ProvenanceCommand.run(invocation)
            case .verify: try VerifyCommand.run(invocation)
            case .purge: try PurgeCommand.run(invocation)
            case .logLevel: try LogLevelCommand.run(invocation)
            case .backup: try BackupCommand.run(invocation)
            case .restore: try RestoreCommand.run(invocation)
            case .auditList: try AuditListCommand.run(invocation)
            case .auditVerify: try AuditVerifyCommand.run(invocation)
            case .federationMembers: try MembersCommand.run(invocation)
            case .federationReach: try ReachCommand.run(invocation)
            case .federationRenew: try RenewCommand.run(invocation)
            case .federationRevoke: try RevokeCommand.run(invocation)
            case .federationRollover: try RolloverCommand.run(invocation)
            case .federationSiteRoot: try SiteRootCommand.run(invocation)
            case .globusSetup: try GlobusSetupCommand.run(invocation, checks: checks)
            case .globusRegister: try GlobusRegisterCommand.run(invocation)
            case .globusCheck: try GlobusCheckCommand.run(invocation)
            case .completions: try CompletionsCommand.run(invocation)
            case .manual: try ManualCommand.run(invocation)
            case .emulateInference: try EmulateCommand.run(invocation)
            case .emulateGlobus: try EmulateGlobusCommand.run(invocation)
            }
        } catch {
            fail(error.exitCode, error.message)
        }
    }

    private static func fail(_ code: Int32, _ message: String) -> Never {
        LogOutput.shared.flush()
        var line = message.hasSuffix("\n") ? "meshnode: \(message)" : "meshnode: \(message)\n"
        line.withUTF8 { _ = write(2, $0.baseAddress, $0.count) }
        Exit.leave(code)
    }
}

extension CommandName {
    /// Whether the command waits for signals, or unblocks them itself when it needs to. A signal ends any other command at once.
    fileprivate var startsWithSignalsBlocked: Bool {
        switch self {
        case .demo, .up, .serve, .share, .simulate, .connect, .top, .emulateInference, .emulateGlobus: true
        case .check, .verify, .federationSign, .completions, .manual: true
        default: false
        }
    }
}
