import Foundation
import Testing

@testable import ClientCommands

@Test(arguments: [(".", ""), ("./", ""), ("./site/.", "/site"), (".site", "/.site"), ("../site", "/../site")])
func aRelativeFolderHasOnePathHoweverItIsWritten(argument: String, suffix: String) {
    #expect(JoinFolder(argument).path == FileManager.default.currentDirectoryPath + suffix)
}
