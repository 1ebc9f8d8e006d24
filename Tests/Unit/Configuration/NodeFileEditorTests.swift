import Configuration
import Glibc
import OperatingSystem
import TestSupport
import Testing
import Trust

@Suite final class NodeFileEditorTests {
    private let directory: TemporaryDirectory
    private let path: String

    init() throws {
        directory = try TemporaryDirectory()
        path = try directory.write("node.json5", #"{ site: "a" /* ours */ }"#)
    }

    private func content() throws -> String { String(decoding: try PublicFile.read(path), as: UTF8.self) }

    @Test func aChangeKeepsTheComments() throws {
        var editor = try NodeFileEditor(locking: path)
        try editor.set("site", to: #""b""#)
        try editor.save()
        #expect(try content() == #"{ site: "b" /* ours */ }"#)
    }

    @Test func aCopyKeepsTheLock() throws {
        var editor: NodeFileEditor? = try NodeFileEditor(locking: path)
        let copy = editor
        editor = nil
        withExtendedLifetime(copy) { #expect(FileLock.isHeld("\(path).lock")) }
    }

    @Test func aPreviewTakesNoLockAndCannotBeSaved() throws {
        var editor = try NodeFileEditor(previewing: path)
        try editor.set("site", to: #""b""#)
        #expect(!FileLock.isHeld("\(path).lock"))
        #expect(throws: CommandFailure.self) { try editor.save() }
        #expect(try content().contains(#""a""#))
    }

    @Test func aReadOnlyFileIsRefused() throws {
        chmod(path, 0o444)
        let failure = #expect(throws: CommandFailure.self) { try NodeFileEditor(locking: self.path, alternative: "ask") }
        #expect(failure?.message == "\(path) or its folder is read-only: make both writable, or ask")
    }
}
