import APITypes
import Base
import OperatingSystem
import Selection
import Storage
import Testing

@testable import API
@testable import Batches

private func manifest(_ number: Int, lines: Int? = nil) -> BatchManifest {
    BatchManifest(
        id: "batch-\(number)", owner: ResourceOwner(subject: "user-\(number)", username: "user-\(number)"),
        terms: StoredTerms(identity: "{}"), endpoint: "/v1/chat/completions", inputFile: "f", requests: lines, window: "24h",
        windowSeconds: 86_400, createdAt: 1, output: .init(id: "o"), errors: .init(id: "e"))
}

extension BatchList {
    /// Returns the code of the refusal, or nil if the batch was added.
    fileprivate mutating func create(_ manifest: BatchManifest) -> String? {
        do throws(APIError) { _ = try reserve(manifest) } catch { return error.code }
        add(BatchJob(manifest, BatchState(), nil))
        return nil
    }
}

@Suite struct BatchListTests {
    private let limits = BatchList.Limits(batchesPerUser: 1, responsesPerUser: 1)

    @Test func theNodesLimitHoldsOverAllUsersUntilABatchEnds() throws {
        var list = BatchList(limits)
        let refusals = (0...limits.perNode).compactMap { list.create(manifest($0)) }
        #expect(refusals == ["too_much_waiting_work"])
        let job = try #require(list.jobs["batch-0"])
        job.change { $0.apply(.rejected, now: 2) }
        list.recount(job)
        let afterAnEnd = (1...2).map { list.create(manifest(limits.perNode + $0)) }
        #expect(afterAnEnd == [nil, "too_much_waiting_work"])
    }

    @Test func largeBatchesReachTheLimitSooner() throws {
        var list = BatchList(limits)
        let lines = limits.bytesPerNode / MemoryLayout<BatchInput.Position>.stride * 2 / 3
        let codes = [
            list.create(manifest(0, lines: lines)), list.create(manifest(1, lines: lines)), list.create(manifest(2)),
        ]
        #expect(codes == [nil, "too_much_waiting_work", nil])
        _ = list.remove(try #require(list.jobs["batch-0"]))
        let afterRemoval = list.create(manifest(1, lines: lines))
        #expect(afterRemoval == nil)
    }
}

@Suite struct StoredTermsTests {
    /// What release 0.3.0 needs to take a batch over.
    private struct EarlierManifest: Decodable {
        let identity: String
        let key: String?
        let fields: [String: String]
    }

    @Test func areStoredWholeAndWhereEarlierReleasesReadThem() throws {
        var stored = manifest(1, lines: 3)
        stored.terms = StoredTerms(
            identity: "{}", endUser: EndUser(id: "7", name: "ann@example.org"), key: "k1", token: "ab",
            fields: ["Mesh-Data-Class": "phi"])
        let json = try #require(JSONCoding.encode(stored))
        #expect(JSONCoding.decode(BatchManifest.self, json) == stored)
        let earlier = try #require(JSONCoding.decode(EarlierManifest.self, json))
        #expect(earlier.key == "k1" && earlier.fields == stored.terms.fields)
    }
}
