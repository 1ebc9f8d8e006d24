import Base
import Foundation
import Gossip
import OperatingSystem
import Selection
import Storage
import TestSupport
import Testing
import Trust

@testable import API

private let day: UInt64 = 86_400
private let start: UInt64 = 2_000_000_000

/// A replica's real key store and log, without the network.
private final class Replica {
    private static let files = ["keys.db", RecordLog.fileName]

    let clock: Clock
    let keys: KeyStore
    let log: RecordLog
    let sync: RecordSync
    private let folder: Folder
    /// How far each other replica has this one's changes.
    var pushed: [Int: Int64] = [:]

    final class Clock: Sendable { let seconds = Locked(start) }

    var now: UInt64 { clock.seconds.withLock { $0 } }
    var keyIDs: Set<String> { Set(keys.list(of: nil).map(\.id)) }

    init(from backup: [String: Data] = [:], thread: StorageThread) async throws {
        let (folder, clock) = (try Folder(), Clock())
        for (name, content) in backup { try content.write(to: URL(filePath: "\(folder.path)/\(name)")) }
        self.folder = folder
        self.clock = clock
        log = try RecordLog(path: "\(folder.path)/\(RecordLog.fileName)", thread: thread) { clock.seconds.withLock { $0 } }
        keys = try KeyStore(
            path: folder.path + "/keys.db", site: "argonne", settings: KeySettings(), thread: thread, nowSeconds: start,
            records: log, staticToken: { SHA256Digest.of($0) }, log: { _, _ in })
        sync = RecordSync(log, log: Logger(level: .error, json: false, source: "test"))
        await sync.start(with: [ReplicatedKeys(keys) { _ in }])
    }

    func backup() throws -> [String: Data] {
        let names = Self.files.flatMap { [$0, "\($0)-wal"] }
        return Dictionary(
            uniqueKeysWithValues: try names.map { ($0, try Data(contentsOf: URL(filePath: "\(folder.path)/\($0)"))) })
    }

    /// - Parameter losesAnswers: the calls have their effect, but the caller does not hear of it.
    func peer(losesAnswers: Bool = false) -> RecordSync.Peer {
        RecordSync.Peer(
            summary: { await self.log.summary },
            records: { losesAnswers ? nil : try? await self.log.records(in: $0.buckets, after: $0.after) },
            merge: { await self.sync.merge($0) && !losesAnswers ? true : nil })
    }
}

/// Three replicas that meet at random, so that each pair is cut off for a while.
private struct Site {
    private var random: SeededGenerator
    private let thread = StorageThread()
    private(set) var replicas: [Replica] = []
    private var backups: [Int: [String: Data]] = [:]
    private var madeCount = 0
    /// By the numbers of the replicas that are known to have heard of each key or revocation, and have not been restored since.
    private(set) var made: [String: Set<Int>] = [:]
    private(set) var revoked: [String: Set<Int>] = [:]

    init(seed: UInt64) async throws {
        random = SeededGenerator(seed: seed)
        try thread.start()
        for _ in 0..<3 { replicas.append(try await Replica(thread: thread)) }
    }

    mutating func step() async throws {
        let order = replicas.indices.shuffled(using: &random)
        let (number, replica) = (order[0], replicas[order[0]])
        // IDs are random, so a seed picks by the order of the names.
        let key = replica.keys.list(of: nil).sorted { $0.name < $1.name }.randomElement(using: &random)
        switch Int.random(in: 0..<12, using: &random) {
        case 0, 1: try await makeKey(at: number)
        case 2: if let key { try await revoke(key.id, at: number) }
        case 3, 4: if let key { _ = try? await replica.keys.extend(key.id, seconds: nil, nowSeconds: replica.now) }
        case 5:
            let seconds = [start - 400 * day, start, start + day, start + 4000 * day].randomElement(using: &random) ?? start
            replica.clock.seconds.withLock { $0 = seconds }
            await replica.sync.prune()
        case 6: backups[number] = try replica.backup()
        case 7: try await restore(number)
        case 8, 9:
            let peer = replicas[order[1]].peer(losesAnswers: Bool.random(using: &random))
            let position = replica.pushed[order[1], default: 0]
            replica.pushed[order[1]] = await replica.sync.push(to: peer, after: position) ?? position
        default: await pull(at: number, from: order[1])
        }
        await replicas[number].sync.applyChanges()
    }

    private mutating func makeKey(at number: Int) async throws {
        madeCount += 1
        let request = CreateKeyRequest(name: "key \(madeCount)")
        let name = "user-\(madeCount)"
        let owner = UserIdentity(staticToken: name)
        let key = try await replicas[number].keys.make(request, for: owner, token: .of(name), nowSeconds: start).key
        made[key.id] = [number]
    }

    private mutating func revoke(_ id: String, at number: Int) async throws {
        _ = try await replicas[number].keys.revoke(id, of: nil)
        revoked[id, default: []].insert(number)
    }

    /// The backup may lack the log.
    private mutating func restore(_ number: Int) async throws {
        let hasLog = Bool.random(using: &random)
        let backup = backups[number, default: [:]].filter { hasLog || !$0.key.hasPrefix(RecordLog.fileName) }
        replicas[number] = try await Replica(from: backup, thread: thread)
        made = made.mapValues { $0.subtracting([number]) }
        revoked = revoked.mapValues { $0.subtracting([number]) }
    }

    private mutating func pull(at number: Int, from other: Int) async {
        #expect(await replicas[number].sync.pull(from: replicas[other].peer()))
        revoked = revoked.mapValues { $0.contains(other) ? $0.union([number]) : $0 }
    }

    /// Corrects the clocks, and lets all meet.
    mutating func heal() async throws {
        for number in replicas.indices {
            replicas[number].clock.seconds.withLock { $0 = start }
            await replicas[number].sync.prune()
        }
        for _ in 0..<3 {
            for number in replicas.indices { await pull(at: number, from: (number + 1) % replicas.count) }
        }
    }
}

@Test(arguments: 1...UInt64(25))
func replicasAgreeAndNothingRevokedReturns(seed: UInt64) async throws {
    var site = try await Site(seed: seed)
    for _ in 0..<120 {
        try await site.step()
        for (id, witnesses) in site.revoked {
            #expect(witnesses.allSatisfy { !site.replicas[$0].keyIDs.contains(id) })
        }
    }
    try await site.heal()
    let remembered = Set(site.revoked.filter { !$0.value.isEmpty }.keys)
    let kept = Set(site.made.filter { !$0.value.isEmpty }.keys).subtracting(site.revoked.keys)
    for replica in site.replicas {
        #expect(await replica.log.summary == site.replicas[0].log.summary)
        #expect(replica.keyIDs == site.replicas[0].keyIDs)
        #expect(replica.keyIDs.isDisjoint(with: remembered))
        #expect(replica.keyIDs.isSuperset(of: kept))
    }
}

@Test func aFullLogStillTakesRemovals() async throws {
    let (folder, thread) = (try Folder(), StorageThread())
    try thread.start()
    let log = try RecordLog(path: folder.file, thread: thread, maxRecords: 1) { start }
    try await log.merge([ReplicatedRecord(kind: "key", id: "a", value: "1")])
    await #expect(throws: StorageError.self) { try await log.merge([ReplicatedRecord(kind: "key", id: "b", value: "1")]) }
    try await log.merge([.removal(kind: "key", id: "b")])
    #expect(try await log.record(kind: "key", id: "b")?.isRemoval == true)
}
