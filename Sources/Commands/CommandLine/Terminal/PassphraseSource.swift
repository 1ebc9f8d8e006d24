import Base
import Glibc
import OperatingSystem
import Trust

/// The passphrase of a key: from a file, from MESHNODE_PASSPHRASE, or asked for at the terminal.
package enum PassphraseSource {
    /// The passphrase from the file or the environment, if any.
    package static func supplied(_ invocation: Invocation) throws(TrustError) -> [UInt8]? {
        if let file = invocation.text(.passphraseFile) {
            var bytes = try SecretFile.read(file)
            // In UTF-16 and UTF-32, a line end has zero bytes too. `SecretText.decode` removes it whole.
            if bytes.contains(0) { return bytes }
            while let last = bytes.last, last == 10 || last == 13 { bytes.removeLast() }
            return bytes
        }
        return Environment.value("MESHNODE_PASSPHRASE").map { Array($0.utf8) }
    }

    /// The passphrase of an existing key.
    package static func existing(_ invocation: Invocation, of path: String) throws(TrustError) -> [UInt8] {
        if let passphrase = try supplied(invocation) { return passphrase }
        return try prompt("passphrase of \(path): ")
    }

    /// The passphrase for a new key. At a terminal it is asked for twice.
    package static func new(_ invocation: Invocation) throws(TrustError) -> [UInt8] {
        if let passphrase = try supplied(invocation) {
            return try requireTypeable(passphrase, from: invocation.text(.passphraseFile) ?? "MESHNODE_PASSPHRASE")
        }
        let first = try prompt("passphrase for the federation's root key: ")
        guard PrivateKey.passphraseBytes.contains(first.count) else {
            throw TrustError(
                .limitExceeded, "a passphrase has at least \(PrivateKey.passphraseBytes.lowerBound) bytes")
        }
        guard constantTimeEqual(first, try prompt("repeat the passphrase: ")) else {
            throw TrustError(.wrongPassphrase, "the two passphrases differ")
        }
        return first
    }

    /// Rejects a passphrase that its owner could not retype years later.
    private static func requireTypeable(_ bytes: [UInt8], from source: String) throws(TrustError) -> [UInt8] {
        func refusal(_ problem: String) -> TrustError {
            TrustError(.wrongPassphrase, "the passphrase in \(source) \(problem)")
        }
        let text: String
        do { text = try SecretText.decode(bytes) } catch { throw refusal("is perhaps in Latin-1 or UTF-16: \(error)") }
        if text.contains(where: \.isNewline) { throw refusal("has several lines: keep one") }
        if text.first?.isWhitespace == true || text.last?.isWhitespace == true {
            throw refusal("begins or ends with a space: remove it")
        }
        if SecretText.assignedValue(in: text[...]) != nil { throw refusal("has the form NAME=value: keep the value alone") }
        if text.unicodeScalars.contains(where: { (0x300...0x36F).contains($0.value) }) {
            throw refusal(
                "has decomposed accents, which a keyboard does not type: save it in Unicode NFC, or use no accents")
        }
        return Array(text.utf8)
    }

    /// Reads one line from the terminal with echo off.
    package static func prompt(_ question: String, maxBytes: Int = PrivateKey.passphraseBytes.upperBound) throws(TrustError)
        -> [UInt8]
    {
        let terminal = open("/dev/tty", O_RDWR | O_CLOEXEC | O_NOCTTY)
        guard terminal >= 0 else {
            throw TrustError(
                .unusableKey,
                "there is no terminal to ask for the passphrase: put it into MESHNODE_PASSPHRASE or a file named by "
                    + "--passphrase-file")
        }
        defer { close(terminal) }
        var original = termios()
        tcgetattr(terminal, &original)
        var quiet = original
        quiet.c_lflag &= ~tcflag_t(ECHO)
        tcsetattr(terminal, TCSAFLUSH, &quiet)
        defer { tcsetattr(terminal, TCSAFLUSH, &original) }
        _ = write(terminal, question, question.utf8.count)
        var line: [UInt8] = []
        var byte: UInt8 = 0
        while read(terminal, &byte, 1) == 1, byte != 10, line.count <= maxBytes {
            line.append(byte)
        }
        _ = write(terminal, "\n", 1)
        return line
    }
}
