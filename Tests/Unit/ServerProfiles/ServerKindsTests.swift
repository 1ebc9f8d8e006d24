import FoundationEssentials
import Testing

@testable import ServerProfiles

@Test func theManualSaysWhichServersWereRunAndWhichOnlyRead() throws {
    let root = #filePath.split(separator: "/Tests/Unit/").dropLast().joined(separator: "/Tests/Unit/")
    let rows = try String(contentsOfFile: root + "/docs/serve/servers.md", encoding: .utf8).split(separator: "\n")
    for profile in ServerKinds.all where !(profile is SimulatedServer) {
        let name = try #require(profile.name)
        let words =
            switch try #require(profile.checkedVersions.first) {
            case .run(let version): "\(version) | Yes"
            case .read(let version): "\(version) | No"
            }
        #expect(rows.contains { $0.contains(name) && $0.contains(words) })
    }
}
