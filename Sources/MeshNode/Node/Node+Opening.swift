import CLinux
import Glibc
import Gossip
import Routing
import Storage
import Transport
import Trust

/// What a node opens before it can be put together. Each throws exit 1 and one line naming what cannot be used.
extension Node {
    /// What this node proves itself with, and what the federation's operator has said so far.
    static func trust(
        _ configuration: NodeConfiguration, _ log: Logger,
        admits: @escaping @Sendable (NodeID) throws -> Void = { _ in }
    ) throws(CommandFailure) -> (MeshTrust, StatementStore) {
        let store = StatementStore(directory: configuration.stateDirectory, log: log)
        let ledger: TrustLedger
        do throws(TrustError) {
            ledger = TrustLedger(
                federation: configuration.federation, roots: try Certificate.load(pemFile: configuration.trust.caFile))
        } catch { throw CommandFailure(exitCode: 1, message: "\(error)") }
        store.load(into: ledger, now: PeerGate.now)
        return (try MeshTrust(configuration, ledger: ledger, admits: admits), store)
    }

    /// The thread of all databases.
    static func storageThread() throws(CommandFailure) -> StorageThread {
        let thread = StorageThread()
        do throws(StorageError) {
            try thread.start()
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
        return thread
    }

    /// What records of requests are made of; nil: none are to be made, or can be.
    static func requestKeeper(
        _ configuration: NodeConfiguration, _ journal: RequestJournal, on thread: StorageThread, log: Logger
    ) -> RequestKeeper? {
        guard configuration.receipts.recordCount > 0 else { return nil }
        do throws(StorageError) {
            return try RequestKeeper(
                path: configuration.stateDirectory + "/" + RequestKeeper.fileName, limits: configuration.receipts.records,
                federation: configuration.federation, me: NodeID(site: configuration.site, node: configuration.node),
                journal: journal, thread: thread, tell: { log.warnSeldom("records of requests", $0) })
        } catch {
            log.warning("there will be no records of requests: \(error.message)")
            return nil
        }
    }

    /// The node's books. Without them nobody would know what it served: it does not start.
    static func accountKeeper(
        _ configuration: NodeConfiguration, _ journal: RequestJournal, on thread: StorageThread, log: Logger
    ) throws(CommandFailure) -> AccountKeeper {
        do throws(StorageError) {
            return try AccountKeeper(
                directory: configuration.stateDirectory, me: "\(configuration.site)/\(configuration.node)",
                limits: configuration.accounts.shelf, journal: journal, thread: thread, tell: { log.log($0, $1) })
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
    }

    static func apiTLS(_ configuration: NodeConfiguration) throws(CommandFailure) -> TLSContext? {
        guard let tls = configuration.tls else { return nil }
        do throws(TransportError) {
            return try APICertificate.context(tls)
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
    }

    static func startWorkers(_ loops: Int) throws(CommandFailure) -> [Worker] {
        let count = loops > 0 ? loops : max(1, Int(sysconf(Int32(_SC_NPROCESSORS_ONLN))))
        var workers: [Worker] = []
        do throws(TransportError) {
            for index in 0..<count { workers.append(try Worker(index: index)) }
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
        guard workers.allSatisfy({ $0.start() }) else {
            throw CommandFailure(
                exitCode: 1, message: "cannot start \(count) threads: lower `loops`, or raise TasksMax or ulimit -u")
        }
        return workers
    }

    /// Takes connections from sockets as soon as `condition` holds, on every loop.
    func open(_ services: [([ListeningSocket], HTTPService)], once condition: @escaping @Sendable () -> Bool) {
        for worker in workers {
            worker.spawn { context in
                let alarm = Alarm(loop: context.loop)
                while !condition() { await alarm.sleep(nanoseconds: 10_000_000) }
                for (sockets, service) in services { for socket in sockets { await worker.serve(socket, service) } }
            }
        }
    }
}
