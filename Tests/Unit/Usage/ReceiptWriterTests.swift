import Base
import CLinux
import Gossip
import Synchronization
import TestSupport
import Testing

@testable import Configuration
@testable import OperatingSystem
@testable import Selection
@testable import Storage
@testable import Usage
@testable import UsageSettings

@Suite struct ReceiptWriterTests {
    private let choice = Choice()
    private let recorder = Recorder()

    private final class Recorder: Sendable {
        let lines = Locked<[String]>([])
        let now = Atomic<UInt64>(1_000_000_000)
    }

    private func log(_ level: LogLevel, _ line: String) { recorder.lines.withLock { $0.append("\(level) \(line)") } }
    private var lines: [String] { recorder.lines.withLock { $0 } }

    private func thread() throws -> StorageThread {
        let thread = StorageThread()
        try thread.start()
        return thread
    }

    /// A request that fails at one site and succeeds at another, among sites with random loads.
    private func trail(_ number: UInt64) -> ReceiptTrail {
        var random = SplitMix64(seed: number)
        let candidates = (0..<Int(2 + random.next() % 20)).map { index in
            let load = LiveLoad()
            load.update(slots: 8, running: Int(random.next() % 9), waiting: 0, now: 1 + random.next() % 60_000_000_000)
            load.setRoundTrip(seconds: Double.random(in: 0...0.2, using: &random))
            return Candidate(
                node: NodeID(site: "s\(index)", node: "n1"), isLocal: false,
                nodeState: random.next() % 9 == 0 ? .dead : .alive, isDraining: false,
                variant: Variant(id: "m", state: .running, backend: "openai"), load: load)
        }
        var trail = ReceiptTrail()
        let needs = RequestNeeds(model: "m")
        trail.begin(
            requestID: RequestID("req_\(number)"), user: "alice", entry: NodeID(site: "a", node: "a1"), needs: needs,
            candidates: candidates, at: mesh_realtime_ns() + number * 1_000_000, now: 60_000_000_000)
        var attemptPlan = AttemptPlan()
        while let step = trail.next(&attemptPlan, choice, for: needs, now: 60_000_000_000, random: &random) {
            trail.tries += 1
            trail.reason = step.reason
            trail.site = candidates[step.index].node.siteName
            if trail.tries == 2 {
                trail.ended(.answered, now: 61_000_000_000)
                break
            }
            trail.ended(.failed("it died"), now: 60_500_000_000)
            attemptPlan.failed(step.index)
        }
        trail.outcome = .answered
        return trail
    }

    @Test func storedReceiptsReplayAfterARestart() async throws {
        let directory = try TemporaryDirectory()
        let thread = try thread()
        let open = {
            ReceiptWriter.open(
                ReceiptConfiguration(), directory: directory.path, choice: choice, thread: thread, log: log)
        }
        var receipts: [UInt64: Receipt] = [:]
        do {
            let (ring, writer) = open()
            for number in UInt64(0)..<300 {
                _ = ring.add(TrailSlot(trail(number)))
            }
            for trail in ring.latest(1000).trails { receipts[trail.id] = trail.receipt(choice) }
            await writer?.flush(seconds: 120)
        }
        #expect(receipts.count == 300)
        let (ring, writer) = open()
        let store = try #require(writer?.store)
        for (id, receipt) in receipts {
            let text = try #require(try await store.find(id: id))
            let read = try Receipt(json: Array(text.utf8))
            #expect(read == receipt)
            #expect(read.decision?.replaysTheSame == true && read.decision?.steps.count == 2)
            #expect(try await store.find(requestID: receipt.requestID) == text)
        }
        // New ids are higher than all stored ones, regardless of the clock.
        #expect(ring.latest(1).oldest > receipts.keys.max() ?? .max)
        var filter = ReceiptStore.Filter()
        filter.reason = "failover"
        let listed = try await store.list(filter, limit: 1000)
        #expect(listed.count == receipts.values.count { $0.reason == .failover } && listed.count > 200)
        #expect(!listed.contains { $0.contains("decision") })
    }

    @Test func aFloodIsNotWritten() async throws {
        let directory = try TemporaryDirectory()
        let (ring, writer) = ReceiptWriter.open(
            ReceiptConfiguration(), directory: directory.path, choice: choice, thread: try thread(), log: log,
            clock: { [recorder] in recorder.now.load(ordering: .relaxed) })
        let store = try #require(writer?.store)
        let one = trail(5)
        for _ in 0..<5000 {
            _ = ring.add(TrailSlot(one))
        }
        await writer?.flush(seconds: 120)
        let stored = try await store.list(ReceiptStore.Filter(), limit: 10_000).count
        #expect(stored == ReceiptWriter.burst)
        #expect(ring.size.count == ReceiptConfiguration().recentCount)
        #expect(lines.count == 1 && lines[0].contains("receipts exceeded the write limit"), "\(lines)")
        // The allowance refills over time.
        recorder.now.add(2_000_000_000, ordering: .relaxed)
        for _ in 0..<300 {
            _ = ring.add(TrailSlot(one))
        }
        await writer?.flush(seconds: 120)
        let later = try await store.list(ReceiptStore.Filter(), limit: 10_000).count
        #expect(later == ReceiptWriter.burst + 2 * Int(ReceiptWriter.perSecond))
    }

    /// Requests continue, and the queue stays bounded.
    @Test func aHungDiskDoesNotBlockRequests() throws {
        let directory = try TemporaryDirectory()
        // The storage thread is never started.
        let (ring, writer) = ReceiptWriter.open(
            ReceiptConfiguration(), directory: directory.path, choice: choice, thread: StorageThread(), log: log)
        let one = trail(5)
        for _ in 0..<3000 {
            _ = ring.add(TrailSlot(one))
        }
        #expect(ring.size.count == ReceiptConfiguration().recentCount)
        #expect(try #require(writer).waitingCount <= ReceiptWriter.queueLimit)
    }

    @Test func logsAFullDiskAndItsRecoveryOnce() async throws {
        let directory = try TemporaryDirectory()
        let (ring, writer) = ReceiptWriter.open(
            ReceiptConfiguration(), directory: directory.path, choice: choice, thread: try thread(), log: log,
            clock: { [recorder] in recorder.now.load(ordering: .relaxed) })
        let store = try #require(writer?.store)
        func add(_ number: UInt64) async {
            _ = ring.add(TrailSlot(trail(number)))
            await writer?.flush(seconds: 120)
        }
        await add(1)
        #expect(lines == [])
        try await store.simulateFullDisk()
        for number in UInt64(2)...60 { await add(number) }
        #expect(lines.count == 1 && lines[0].hasPrefix("warning cannot store receipts at the moment"), "\(lines)")
        #expect(ring.size.count == 60)
        #expect(try #require(writer).waitingCount > 50)
        try await store.freeDiskSpace()
        await add(61)
        // Recovery is not logged yet: the next write may fail again.
        #expect(lines.count == 1)
        recorder.now.add(ReceiptWriter.recoveryNanoseconds + 1, ordering: .relaxed)
        await add(62)
        await add(63)
        #expect(lines.count == 2 && lines[1] == "info receipts are being stored again")
        // The receipts that could not be written stayed queued.
        for trail in ring.latest(100).trails { #expect(try await store.find(id: trail.id) != nil, "\(trail.requestID)") }
        #expect(writer?.waitingCount == 0)
    }

    @Test func storesNothingIfDisabled() throws {
        let directory = try TemporaryDirectory()
        var configuration = ReceiptConfiguration()
        configuration.keptCount = 0
        let (ring, writer) = ReceiptWriter.open(
            configuration, directory: directory.path, choice: choice, thread: try thread(), log: log)
        #expect(writer == nil)
        _ = ring.add(TrailSlot(trail(1)))
        #expect(ring.latest(10).trails.count == 1)
    }

    /// A missing state directory only disables receipts on disk.
    @Test func startsDespiteAnUnusableDirectory() throws {
        let (ring, writer) = ReceiptWriter.open(
            ReceiptConfiguration(), directory: "/nonexistent", choice: choice, thread: try thread(), log: log)
        #expect(writer == nil)
        _ = ring.add(TrailSlot(trail(1)))
        #expect(ring.latest(10).trails.count == 1)
    }
}
