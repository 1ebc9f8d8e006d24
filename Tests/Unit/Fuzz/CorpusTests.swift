import FoundationEssentials
import Testing

/// Replays the fuzzing corpus, so that inputs that once failed stay fixed.
@Suite struct CorpusTests {
    static let folder = String(#filePath.dropLast("CorpusTests.swift".count)) + "corpus/"

    @Test(arguments: FuzzTarget.allCases)
    func corpus(target: FuzzTarget) throws {
        let folder = Self.folder + target.rawValue
        let files = try FileManager.default.contentsOfDirectory(atPath: folder)
        #expect(files.count > 5)
        for file in files {
            let input = Array(try Data(contentsOf: URL(filePath: folder + "/" + file)))
            #expect(throws: Never.self, "\(file)") { try target.run(input) }
        }
    }

    /// `scripts/fuzz` takes the targets' names from the folders.
    @Test func eachFolderHasATarget() throws {
        let folders = try FileManager.default.contentsOfDirectory(atPath: Self.folder)
        #expect(folders.sorted() == FuzzTarget.allCases.map(\.rawValue).sorted())
    }
}
