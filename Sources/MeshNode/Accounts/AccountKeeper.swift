import Base
import API
import CLinux
import Routing
import Storage

/// Writes a node's books, off the request's path.
///
/// The journal gathers what is over for a moment, and it is written together; a process that is killed loses that moment. Where the disk fails
/// requests go on, and what they took is held in memory until it can be written, as far as there is room.
final class AccountKeeper: Sendable {
    /// What was said and noted of failures, by the writer alone.
    private struct Told {
        /// Lost accounts that the books know of.
        var dropped: UInt64 = 0
        /// Monotonic nanoseconds when it was last said that writing fails; nil: it does not.
        var failureAt: UInt64?
    }

    static let fileName = "usage.db"
    /// That wait to be written: some 30 MB of memory.
    static let heldLimit = 65_536
    static let retryMilliseconds = 500
    /// Between two lines of the log on the same failure.
    private static let silenceNanoseconds: UInt64 = 60_000_000_000

    let shelf: AccountShelf
    let reader: UsageReader
    let tell: @Sendable (LogLevel, String) -> Void
    private let journal: RequestJournal
    private let queue = WriteQueue<RequestRecord>(limit: heldLimit)
    private let told = Locked(Told())

    /// - Parameters:
    ///   - me: this node, as `site/node`.
    ///   - journal: brings what is to be written.
    ///   - thread: of all databases; the books are read on another.
    ///   - tell: takes what goes wrong, for the node's own log.
    /// - Throws: a file that cannot be used, with what to do.
    init(
        directory: String, me: String, limits: AccountShelf.Limits, journal: RequestJournal, thread: StorageThread,
        tell: @escaping @Sendable (LogLevel, String) -> Void
    ) throws(StorageError) {
        let path = directory + "/" + Self.fileName
        let opened = try AccountShelf.open(path, me: me, thread: thread, limits: limits, now: Self.now)
        if let aside = opened.damagedFile {
            tell(.error, "the accounts kept so far were damaged; they are set aside as \(aside), and new ones begun")
        }
        shelf = opened.shelf
        let readers = StorageThread()
        try readers.start()
        reader = try UsageReader(path, thread: readers)
        self.tell = tell
        self.journal = journal
        journal.bring { [self] in take($0, lost: $1) }
    }

    /// Milliseconds since 1970.
    static var now: UInt64 { mesh_realtime_ns() / 1_000_000 }

    private func take(_ records: [RequestRecord], lost: Int) {
        if queue.put(records, lost: lost) { Task { await write() } }
    }

    // MARK: Writing

    private func write() async {
        repeat {
            do throws(StorageError) { try await settle() } catch {
                try? await Task.sleep(for: .milliseconds(Self.retryMilliseconds))
            }
        } while !queue.endsWait()
    }

    /// Writes all that is over.
    func settle() async throws(StorageError) {
        journal.drain()
        do throws(StorageError) {
            while try await writeGroup(shelf) {}
        } catch {
            tellFailure(error)
            throw error
        }
    }

    /// On the shelf's own thread: what waits does so until it is written, and nobody else writes it meanwhile.
    ///
    /// - Returns: whether there was any.
    private func writeGroup(_ shelf: isolated AccountShelf) throws(StorageError) -> Bool {
        guard let (records, isAll, dropped) = queue.first() else { return false }
        let noted = told.withLock { $0.dropped }
        let change: AccountSpan.Change = !isAll ? .none : dropped > noted ? .begin : .extend
        var names = NodeNames()
        try shelf.keep(records.map { AccountRow($0, &names) }, now: Self.now, change)
        wrote(change == .begin ? dropped : noted)
        return true
    }

    private func wrote(_ dropped: UInt64) {
        queue.wrote()
        let wasFailing = told.withLock { told in
            told.dropped = dropped
            defer { told.failureAt = nil }
            return told.failureAt != nil
        }
        if wasFailing { tell(.info, "accounts are written again") }
    }

    private func tellFailure(_ error: StorageError) {
        let now = mesh_monotonic_ns()
        let isNews = told.withLock { told in
            if let last = told.failureAt, now - last < Self.silenceNanoseconds { return false }
            told.failureAt = now
            return true
        }
        guard isNews else { return }
        let (held, _, dropped) = counts
        tell(
            .error,
            "accounts cannot be written: \(error.message). Requests go on; the accounts of \(held) are held in memory, where "
                + "there is room for \(Self.heldLimit)" + (dropped > 0 ? "; those of \(dropped) are lost" : ""))
    }

    // MARK: From outside

    func addMetrics(to page: inout MetricsPage) {
        let (_, written, dropped) = counts
        page.counter("meshnode_accounts_written_total", "Requests whose accounts were written down.", written)
        page.counter(
            "meshnode_accounts_dropped_total",
            "Requests whose accounts are lost: they could not be written for too long.", dropped)
    }

    var counts: (held: Int, written: UInt64, dropped: UInt64) { queue.counts }
}

extension AccountKeeper: DatabaseWriter {
    var databaseName: String { Self.fileName }
    var waitingCount: Int { counts.held }
}
