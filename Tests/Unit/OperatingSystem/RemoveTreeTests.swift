import Glibc
import TestSupport
import Testing

@testable import OperatingSystem

@Suite struct RemoveTreeTests {
    @Test func removesNestedDirectories() throws {
        let folder = try TemporaryDirectory()
        for name in ["tree", "tree/inner", "tree/inner/empty"] { #expect(mkdir("\(folder.path)/\(name)", 0o700) == 0) }
        _ = try folder.write("tree/inner/.file", "x")
        removeTree("\(folder.path)/tree")
        #expect(access("\(folder.path)/tree", F_OK) != 0)
    }

    @Test func doesNotFollowLinks() throws {
        let target = try TemporaryDirectory()
        _ = try target.write("file", "x")
        let folder = try TemporaryDirectory()
        mkdir("\(folder.path)/tree", 0o700)
        for link in ["link", "tree/link"] { #expect(symlink(target.path, "\(folder.path)/\(link)") == 0) }
        removeTree("\(folder.path)/link")
        removeTree("\(folder.path)/tree")
        #expect(access("\(target.path)/file", F_OK) == 0)
        #expect(access("\(folder.path)/link", F_OK) != 0 && access("\(folder.path)/tree", F_OK) != 0)
    }
}
