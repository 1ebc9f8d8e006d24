import APITypes
import TestSupport
import Testing

@testable import Batches
@testable import Storage

private func manifest(_ id: String) -> BatchManifest {
    BatchManifest(
        id: id, owner: ResourceOwner(subject: "u", username: "u@x.org"), terms: StoredTerms(identity: "{}"),
        endpoint: "/v1/chat/completions",
        inputFile: "file-1", window: "24h", windowSeconds: 86_400, createdAt: 1_000_000,
        output: BatchManifest.ResultFile(id: "file-2"), errors: BatchManifest.ResultFile(id: "file-3"))
}

/// The encoded result of one line.
private func result(_ line: Int, site: String = "alpha") -> [UInt8] {
    BatchRecord(line: line, site: site, input: 3, output: 5).text(
        tag: "t", customID: "\"c\(line)\"".utf8, response: Array("{\"a\":\n1}".utf8), error: Array("null".utf8))
}

/// Creates a batch with placeholder input.
private func makeBatch(_ folder: Folder) throws -> BatchDirectory {
    let input = try AppendFile(folder.path + "/input")
    try input.append(Array("x\n".utf8))
    return try BatchDirectory.create(folder.path + "/b", manifest("b"), input: FilePart(path: input.path, bytes: 2))
}

/// The line numbers of all committed results, in file order.
private func output(_ directory: BatchDirectory, _ state: BatchState, _ segment: BatchSegment) throws -> [Int] {
    var state = state
    state.last = segment
    let parts = directory.results(state.segments).output
    return try parts.read(0..<parts.bytes).split(separator: 10).map {
        try #require($0.withUnsafeBytes { BatchRecord($0) }).line
    }
}

@Suite struct BatchDirectoryTests {
    @Test func committedResultsSurviveATakeover() throws {
        let folder = try Folder()
        let directory = try makeBatch(folder)
        #expect(try directory.manifest() == manifest("b"))
        let (first, progress) = try BatchOwnership.take(directory)
        #expect(progress.tally.done == 0 && progress.state == BatchState())
        try first.commit(output: result(1) + result(70), errors: result(2, site: ""))
        let (second, after) = try BatchOwnership.take(directory)
        #expect([1, 2, 70].allSatisfy { after.done.contains($0) } && !after.done.contains(3))
        #expect((after.tally.completed, after.tally.failed, after.tally.outputTokens) == (2, 1, 10))
        try second.commit(output: result(3), errors: [])
        #expect(try output(directory, after.state, second.segment) == [1, 70, 3])
    }

    /// If two nodes both believe that they own a batch, no line gets two results.
    @Test func aLaterOwnerFencesOffTheEarlierOne() throws {
        let folder = try Folder()
        let directory = try makeBatch(folder)
        let (old, _) = try BatchOwnership.take(directory)
        try old.commit(output: result(1), errors: [])
        let (new, progress) = try BatchOwnership.take(directory)
        #expect(throws: StorageError.self) { try old.commit(output: result(2), errors: []) }
        #expect(throws: StorageError.self) { try old.write(BatchState()) }
        // A write that was already in progress and did not check ownership.
        try AppendFile(directory.outputPath(old.epoch)).append(result(2))
        try new.commit(output: result(2), errors: [])
        #expect(try output(directory, progress.state, new.segment) == [1, 2])
        let (last, again) = try BatchOwnership.take(directory)
        #expect(again.tally.completed == 2)
        #expect(try output(directory, again.state, last.segment) == [1, 2])
    }

    /// A crash may cut a line anywhere, and a power failure may leave zeros.
    @Test(arguments: ["", "{", #"{"id":"batch_req_2_t","custom_id":"c2","#, "\0\0\0\0\n", "{}\n", "nonsense\n"])
    func aTruncatedLastLineIsIgnored(_ torn: String) throws {
        let folder = try Folder()
        let directory = try makeBatch(folder)
        let (first, _) = try BatchOwnership.take(directory)
        try first.commit(output: result(1), errors: [])
        try AppendFile(directory.outputPath(first.epoch)).append(Array(torn.utf8))
        let (second, progress) = try BatchOwnership.take(directory)
        #expect(progress.tally.done == 1 && !progress.done.contains(2))
        try second.commit(output: result(2), errors: [])
        #expect(try output(directory, progress.state, second.segment) == [1, 2])
    }

    /// Results survive even if the next owner crashes before it writes any state.
    @Test func anEmptyEpochKeepsEarlierResults() throws {
        let folder = try Folder()
        let directory = try makeBatch(folder)
        let (first, _) = try BatchOwnership.take(directory)
        try first.commit(output: result(1), errors: [])
        _ = try directory.claim()
        let (_, progress) = try BatchOwnership.take(directory)
        #expect(progress.tally.done == 1)
    }

    @Test func aMultilineResponseBecomesOneLine() throws {
        let text = BatchRecord(line: 12, site: "a-b", input: 1, output: 2).text(
            tag: "t", customID: #""x\",\"mesh\":{\"site\":\"z""#.utf8, response: Array("{\n\t\"a\": \"b\"\r\n}".utf8),
            error: Array("null".utf8))
        #expect(text.last == 10 && text.dropLast().allSatisfy { $0 >= 32 })
        let read = text.dropLast().withUnsafeBytes { BatchRecord($0) }
        #expect(read == BatchRecord(line: 12, site: "a-b", input: 1, output: 2))
    }
}

@Suite struct BatchStatusTests {
    @Test(arguments: [
        ([BatchEvent.validated, .ended, .finalizedComplete], BatchStatus.completed),
        ([.validated, .ended, .finalizedIncomplete], .expired), ([.rejected], .failed),
        ([.cancelled, .finalizedIncomplete], .cancelled), ([.validated, .cancelled, .finalizedIncomplete], .cancelled),
        // Late events are ignored.
        ([.validated, .ended, .cancelled, .finalizedComplete], .completed), ([.rejected, .cancelled, .validated], .failed),
        ([.cancelled, .validated, .ended, .finalizedComplete], .cancelled),
    ])
    func eventsLeadToTheFinalStatus(_ events: [BatchEvent], _ status: BatchStatus) {
        var state = BatchState()
        for (index, event) in events.enumerated() { state.apply(event, now: UInt64(index + 1)) }
        #expect(state.status == status && status.isFinal)
        #expect(state.time(of: status) != nil)
    }

    @Test func aFinalStatusIgnoresEvents() {
        for status in BatchStatus.allCases where status.isFinal {
            for event in BatchEvent.allCases { #expect(status.after(event) == nil) }
        }
    }
}
