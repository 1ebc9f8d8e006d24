import Client
import Foundation
import Testing

@Test(arguments: [(".", ""), ("./", ""), ("./site/.", "/site"), (".site", "/.site"), ("../site", "/../site")])
func aRelativeFolderHasOnePathHoweverItIsWritten(argument: String, suffix: String) {
    #expect(JoinFolder(argument).path == FileManager.default.currentDirectoryPath + suffix)
}
