import Glibc
import Gossip
import QuotasSettings
import TestSupport
import Testing

@testable import OperatingSystem
@testable import Quotas

struct QuotaFileTests {
    private let log = Logger(level: .error, json: false, source: "test")

    private func snapshot(_ taken: Int, isComplete: Bool = false) -> QuotaSnapshot {
        let key = QuotaKey(rule: "a \"rule\"\n", subject: "user:é", unit: .tokens, window: .day)
        let count = QuotaSnapshot.Count(quota: Quota(key: key, limit: 9, isShared: true), window: 3, taken: taken)
        let member = QuotaSnapshot.Member(node: NodeID(site: "a", node: "n"), unseenSeconds: 1.5, countsUs: true)
        return QuotaSnapshot(at: 7, isComplete: isComplete, members: [member], counts: [count])
    }

    @Test("A snapshot round-trips with mode 0600, and nothing is written after the final one")
    func roundTrip() throws {
        let directory = try TemporaryDirectory()
        let file = QuotaFile(directory: directory.path, log: log)
        #expect(file.load() == nil)
        file.save(snapshot(1))
        #expect(file.load() == snapshot(1))
        var status = stat()
        #expect(stat("\(directory.path)/quotas.json", &status) == 0 && status.st_mode & 0o777 == 0o600)
        file.save(snapshot(2, isComplete: true))
        file.save(snapshot(3))
        #expect(QuotaFile(directory: directory.path, log: log).load() == snapshot(2, isComplete: true))
    }

    @Test("A damaged file is set aside, and the node goes on", arguments: ["", "{", "[]", #"{"at":-1}"#, "\u{0}\u{1}"])
    func damaged(text: String) throws {
        let directory = try TemporaryDirectory()
        _ = try directory.write("quotas.json", text)
        let file = QuotaFile(directory: directory.path, log: log)
        #expect(file.load() == nil)
        #expect(access("\(directory.path)/quotas.json.damaged", F_OK) == 0)
        file.save(snapshot(1))
        #expect(file.load() == snapshot(1))
    }

    @Test("A directory in its place is set aside, too")
    func directory() throws {
        let directory = try TemporaryDirectory()
        mkdir("\(directory.path)/quotas.json", 0o700)
        let file = QuotaFile(directory: directory.path, log: log)
        #expect(file.load() == nil)
        file.save(snapshot(1))
        #expect(file.load() == snapshot(1))
    }
}
