import Configuration
import OperatingSystem
import Trust

/// A node's settings from before a join and from right after it. Their difference is what `leave` takes back.
///
/// They are `FILE.before-join` and `FILE.after-join`, with a number from the second join on, so that none is ever overwritten.
struct JoinCopy {
    let before: JSON5Value
    /// Nil after a join with release 0.3.0.
    let after: JSON5Value?

    /// Copies a file that is about to be saved with a join.
    ///
    /// - Returns: the path of the copy from before.
    static func keep(_ editor: NodeFileEditor) throws(CommandFailure) -> String {
        let number = count(beside: editor.path) + 1
        try write(editor.bytes, to: path("after", number, beside: editor.path), like: editor)
        try write(editor.originalBytes, to: path("before", number, beside: editor.path), like: editor)
        return path("before", number, beside: editor.path)
    }

    /// Gives the copy that release 0.3.0 has made its lasting name.
    static func adoptEarlier(_ editor: NodeFileEditor, of configuration: NodeConfiguration) throws(CommandFailure) {
        let backup = FileText.usualBackup(of: editor.path)
        guard count(beside: editor.path) == 0, let federation = read(backup)?["federation"]?.text,
            federation == configuration.formerNames.last?.federation
        else { return }
        try write(try orFail { try PublicFile.read(backup) }, to: path("before", 1, beside: editor.path), like: editor)
    }

    /// The last join of a node that was in a federation then.
    static func last(from federation: String, beside file: String) -> JoinCopy? {
        for number in stride(from: count(beside: file), to: 0, by: -1) {
            guard let before = read(path("before", number, beside: file)), before["federation"]?.text == federation else {
                continue
            }
            return JoinCopy(before: before, after: read(path("after", number, beside: file)))
        }
        return nil
    }

    private static func path(_ moment: String, _ number: Int, beside file: String) -> String {
        "\(file).\(moment)-join\(number == 1 ? "" : "-\(number)")"
    }

    private static func count(beside file: String) -> Int {
        var count = 0
        while FileText.exists(path("before", count + 1, beside: file)) { count += 1 }
        return count
    }

    private static func read(_ path: String) -> JSON5Value? { try? JSON5Reader.read(PublicFile.read(path)).root }

    private static func write(_ bytes: [UInt8], to path: String, like editor: NodeFileEditor) throws(CommandFailure) {
        try orFail { try SecretFile.write(path, bytes) }
        editor.copyPermissions(to: path)
    }
}
