import Glibc
import TestSupport
import Testing

@testable import Host

@Suite struct RemoveTreeTests {
    @Test func whatALinkLeadsToStays() throws {
        let kept = try TemporaryDirectory()
        _ = try kept.write("file", "x")
        let folder = try TemporaryDirectory()
        mkdir("\(folder.path)/tree", 0o700)
        for link in ["link", "tree/link"] { #expect(symlink(kept.path, "\(folder.path)/\(link)") == 0) }
        removeTree("\(folder.path)/link")
        removeTree("\(folder.path)/tree")
        #expect(access("\(kept.path)/file", F_OK) == 0)
        #expect(access("\(folder.path)/link", F_OK) != 0 && access("\(folder.path)/tree", F_OK) != 0)
    }
}
