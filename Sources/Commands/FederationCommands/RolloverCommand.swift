import Base
import CLinux
import ClientCommands
import CommandLine
import Glibc
import Membership
import OperatingSystem
import Trust

/// `meshnode federation rollover start|status|switch|finish`: replaces the federation's root.
package enum RolloverCommand {
    private struct Context {
        let client: NodeClient
        let invocation: Invocation
        var rollover: RootRollover
        var response: FederationResponse
        var state: RolloverState { RolloverState(response, next: rollover.new.map { Digest.hex($0.thumbprint) }) }

        init(_ invocation: Invocation) throws(CommandFailure) {
            self.invocation = invocation
            guard let directory = invocation.text(.directory) else {
                throw CommandFailure(
                    exitCode: 2, message: "federation rollover: --directory DIR is missing: the federation's folder")
            }
            client = try NodeClient(invocation)
            rollover = try orFail { try RootRollover(directory: directory) }
            response = try FederationResponse.fetch(client)
            guard response.federation == rollover.federation else {
                throw CommandFailure(
                    exitCode: 1,
                    message:
                        "the node belongs to \(response.federation), the folder holds the federation \(rollover.federation)")
            }
        }

        /// Waits until the phase is `target`, for at most `--wait-seconds`.
        mutating func wait(for target: RolloverState.Phase) throws(CommandFailure) {
            let deadline = mesh_monotonic_ns() + nanoseconds(invocation.number(.waitSeconds) ?? 30)
            while state.phase != target, mesh_monotonic_ns() < deadline {
                usleep(200_000)
                response = try FederationResponse.fetch(client)
            }
        }
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        var context = try Context(invocation)
        switch invocation.positional(CommandSpecification.rolloverPhase) ?? "" {
        case "start": try start(&context)
        case "status": break
        case "switch": try switchToNewRoot(&context)
        // The command table allows no other value than `finish`.
        default: return try finish(&context)
        }
        printStatus(context)
    }

    // MARK: Phases

    private static func start(_ context: inout Context) throws(CommandFailure) {
        do throws(TrustError) {
            let key = try RootKeys.open(context.rollover, next: false, context.invocation)
            if context.rollover.new == nil {
                try context.rollover.makeRoot(
                    held: try RootKeys.openFromStore(context.invocation, .nextKeyURI),
                    passphrase: try RootKeys.newPassphrase(context.rollover, context.invocation))
            }
            guard context.state.phase == .widening else { return }
            let token = try context.rollover.bundleWithBothRoots(
                key: key, present: context.response.bundleStatement, serial: context.response.bundle.serial)
            if context.response.bundle.roots.count < 2 { try submitStatements(context, [token]) }
        } catch { throw CommandFailure(exitCode: 1, message: "\(error)") }
        try context.wait(for: .widened)
    }

    private static func switchToNewRoot(_ context: inout Context) throws(CommandFailure) {
        let state = context.state
        guard state.phase != .none, state.phase != .widening else {
            throw CommandFailure(exitCode: 1, message: "refused: \(state.advice)")
        }
        do throws(TrustError) {
            let old = try RootKeys.open(context.rollover, next: false, context.invocation)
            let new = try RootKeys.open(context.rollover, next: true, context.invocation)
            let issuer = try context.rollover.switchIssuer(key: new)
            let thumbprint = Digest.hex(issuer.certificate.thumbprint)
            try waitForAuthority(&context, thumbprint)
            if state.phase == .widened {
                let token = try context.rollover.bundleWithBothRoots(
                    key: old, present: context.response.bundleStatement, serial: context.response.bundle.serial,
                    renewBefore: FederationAuthority.currentSeconds())
                try submitStatements(context, [token])
            }
            try submitStatements(context, try RootRollover.renew(context.response.decodedStatements, by: issuer))
        } catch { throw CommandFailure(exitCode: 1, message: "\(error)") }
        try context.wait(for: .switched)
    }

    /// If the queried node is a registration authority, waits for it to load the new issuer before all nodes renew.
    private static func waitForAuthority(_ context: inout Context, _ thumbprint: String) throws(TrustError) {
        guard context.response.local.issuer != nil else {
            Output.note(
                "copy issuer.pem and issuer.key from the folder to the paths configured on each registration authority")
            return
        }
        let deadline = mesh_monotonic_ns() + 5_000_000_000
        while context.response.local.issuer != thumbprint, mesh_monotonic_ns() < deadline {
            usleep(200_000)
            guard let latest = try? FederationResponse.fetch(context.client) else { continue }
            context.response = latest
        }
        guard context.response.local.issuer == thumbprint else {
            throw TrustError(
                .file,
                "\(context.response.local.site)/\(context.response.local.node) still issues with another certificate: copy issuer.key, then issuer.pem, from the folder to the paths in its configuration (trust.issuer), and run this again"
            )
        }
    }

    private static func finish(_ context: inout Context) throws(CommandFailure) {
        let state = context.state
        guard state.phase == .switched else {
            throw CommandFailure(exitCode: 1, message: "refused: \(state.advice)")
        }
        do throws(TrustError) {
            let new = try RootKeys.open(context.rollover, next: true, context.invocation)
            let issuer = try context.rollover.switchIssuer(key: new)
            try submitStatements(context, try RootRollover.renew(context.response.decodedStatements, by: issuer))
            var token =
                context.response.bundle.roots.count == 1
                ? context.response.statements.map { Array($0.utf8) }.first { StatementStore.isBundle($0) } : nil
            if token == nil {
                let newBundle = try context.rollover.bundleWithNewRoot(
                    key: new, present: context.response.bundleStatement, serial: context.response.bundle.serial)
                try submitStatements(context, [newBundle])
                token = newBundle
            }
            try context.rollover.finish(bundle: token ?? [], isNewKeyExternal: context.invocation.text(.nextKeyURI) != nil)
        } catch { throw CommandFailure(exitCode: 1, message: "\(error)") }
        if context.invocation.flag(.json) {
            return Output.write(#"{"phase":"finished"}"# + "\n")
        }
        Output.write("the old root is dropped; it is saved as root.old.*: destroy its key\n")
        for node in state.offline { Output.write("! \(node) was offline: it must join again\n") }
    }

    private static func submitStatements(_ context: Context, _ tokens: [[UInt8]]) throws(TrustError) {
        do throws(CommandFailure) {
            try context.client.submit(statements: tokens)
        } catch { throw TrustError(.file, error.message) }
    }

    // MARK: Output

    private struct StatusReport: Encodable {
        var phase: String
        var missing: [String]
        var away: [String]
        var advice: String
    }

    private static func printStatus(_ context: Context) {
        let state = context.state
        if context.invocation.flag(.json) {
            let statusReport = StatusReport(
                phase: state.phase.rawValue, missing: state.missing, away: state.offline, advice: state.advice)
            Output.write((try? encode(statusReport)) ?? "")
            return
        }
        let next = context.rollover.new.map { Digest.hex($0.thumbprint) }
        var table = Table(["NODE", "STATE", "BUNDLE", "CERTIFICATE UNDER", "UNTIL"])
        for member in context.response.members {
            let root = member.root.map { $0 == next ? "the new root" : "the old root" } ?? "-"
            table.add([
                member.name, member.state, member.bundle >= context.response.bundle.serial ? "acknowledged" : "not yet",
                next == nil ? "the root" : root, member.certificateExpires ?? "-",
            ])
        }
        Output.write("\(state.phase.rawValue): \(state.advice)\n")
        for node in state.offline {
            Output.write("! \(node) is offline: it must join again if it does not return in time\n")
        }
        Output.write("\n" + table.text)
    }
}

/// The progress of a root rollover, derived from the nodes' signed records. It decides whether the next phase may start. Performs no I/O.
struct RolloverState {
    enum Phase: String {
        /// No rollover is in progress.
        case none
        /// The new root exists, but not every live node trusts it yet.
        case widening
        /// Every live node trusts both roots.
        case widened
        /// Certificates come from the new root, and not every node has one yet.
        case switching
        /// Every node that is alive has a certificate under the new root.
        case switched
    }

    let phase: Phase
    /// Live nodes that have not completed the phase.
    let missing: [String]
    /// Offline nodes that had not completed the phase when last seen.
    let offline: [String]

    /// - Parameter next: the new root's SHA-256 in hexadecimal, or nil if there is no new root.
    init(_ response: FederationResponse, next: String?) {
        guard let next else {
            self.init(.none)
            return
        }
        let bundle = response.bundle
        guard bundle.roots.contains(where: { $0.sha256 == next }), bundle.roots.count > 1 || bundle.renewBefore != nil else {
            self.init(.widening, response.members)
            return
        }
        let behind = response.members.filter { $0.bundle < bundle.serial }
        guard bundle.renewBefore != nil else {
            self.init(behind.contains(where: \.isAlive) ? .widening : .widened, behind)
            return
        }
        let old = response.members.filter { $0.root != next || $0.bundle < bundle.serial }
        self.init(old.contains(where: \.isAlive) ? .switching : .switched, old)
    }

    private init(_ phase: Phase, _ behind: [FederationResponse.Member] = []) {
        self.phase = phase
        missing = behind.filter(\.isAlive).map(\.name)
        offline = behind.filter { !$0.isAlive && $0.state != "left" }.map(\.name)
    }

    /// The operator's next step.
    var advice: String {
        switch phase {
        case .none: "no rollover is in progress; start one: meshnode federation rollover start"
        case .widening: "wait until every node has acknowledged both roots: \(missing.joined(separator: ", ")) has not"
        case .widened: "every node has acknowledged both roots; next: meshnode federation rollover switch"
        case .switching: "wait until every node is certified under the new root: \(missing.joined(separator: ", ")) is not"
        case .switched: "every node is certified under the new root; next: meshnode federation rollover finish"
        }
    }
}

/// Opens a federation's root keys, from its directory or from an external key store.
enum RootKeys {
    /// - Parameter next: whether to open the new root's key instead of the current one.
    static func open(
        _ rollover: RootRollover, next: Bool, _ invocation: Invocation
    ) throws(TrustError) -> PrivateKey {
        if let key = try openFromStore(invocation, next ? .nextKeyURI : .keyURI) { return key }
        let path = next ? RootRollover.nextKeyPath(rollover.directory) : rollover.directory + "/root.key"
        return try PrivateKey.load(pemFile: path, anyKind: true) { () throws(TrustError) in try passphrase(invocation) }
    }

    /// Opens the key whose URI `option` gives, or returns nil if the option is absent.
    static func openFromStore(_ invocation: Invocation, _ option: OptionSpecification) throws(TrustError) -> PrivateKey? {
        guard let uri = invocation.text(option) else { return nil }
        return try PrivateKey.open(storeURI: uri, pin: try PassphraseSource.supplied(invocation))
    }

    /// The passphrase for the new root's key, which is protected like the old one. Returns nil if the old key is unencrypted and no passphrase
    /// was given.
    static func newPassphrase(_ rollover: RootRollover, _ invocation: Invocation) throws(TrustError) -> [UInt8]? {
        if let secret = try PassphraseSource.supplied(invocation) {
            return (try? SecretText.decode(secret)).map { Array($0.utf8) } ?? secret
        }
        let path = rollover.directory + "/root.key"
        guard access(path, F_OK) == 0 else { return try passphrase(invocation) }
        let isEncrypted = String(decoding: try SecretFile.read(path), as: UTF8.self).contains("ENCRYPTED")
        return isEncrypted ? try passphrase(invocation) : nil
    }

    private static func passphrase(_ invocation: Invocation) throws(TrustError) -> [UInt8] {
        if let secret = try PassphraseSource.supplied(invocation) { return secret }
        throw TrustError(
            .unusableKey,
            "the root's key is encrypted: put the passphrase into MESHNODE_PASSPHRASE or a file named by --passphrase-file")
    }
}
