import FoundationEssentials
import Testing

/// Replays the fuzzing corpus, so that inputs that once crashed stay fixed.
@Suite struct CorpusTests {
    static let folder = String(#filePath.dropLast("Globus/Wire/CorpusTests.swift".count)) + "Fuzz/corpus/"

    @Test(arguments: FuzzTarget.allCases)
    func corpus(target: FuzzTarget) throws {
        let folder = Self.folder + target.rawValue
        let files = try FileManager.default.contentsOfDirectory(atPath: folder)
        #expect(files.count > 5)
        for file in files { target.run(Array(try Data(contentsOf: URL(filePath: folder + "/" + file)))) }
    }
}
