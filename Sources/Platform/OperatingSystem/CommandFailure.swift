import Base
import Glibc

/// A command's failure: a one-line message and an exit code, 2 for invalid input or usage and 1 otherwise.
package struct CommandFailure: Error, Sendable, CustomStringConvertible {
    package let exitCode: Int32
    package let message: String

    package init(exitCode: Int32, message: String) {
        self.exitCode = exitCode
        self.message = message
    }

    package var description: String { message }

    /// The failure of a system call on a file, with the text of the current `errno`.
    package static func system(_ verb: String, _ path: String) -> CommandFailure {
        CommandFailure(exitCode: 1, message: "cannot \(verb) \(path): \(String(cString: strerror(errno)))")
    }
}

/// Runs `body`, and turns a library's error into a command's failure, with the error's description as the message.
package func orFail<Value>(exitCode: Int32 = 1, _ body: () throws -> Value) throws(CommandFailure) -> Value {
    do { return try body() } catch { throw CommandFailure(exitCode: exitCode, message: "\(error)") }
}

/// Writes to standard output and standard error. If the reader closes standard output, the program exits quietly, as `head` expects.
package enum Output {
    /// Writes a line for the user to standard error, which keeps standard output machine-readable.
    package static func note(_ text: String) {
        let bytes = Array("meshnode: \(text)\n".utf8)
        _ = Glibc.write(2, bytes, bytes.count)
    }

    package static func write(_ text: String) { write(Array(text.utf8)[...]) }

    /// Writes a response's body as one line, with invalid UTF-8 replaced.
    package static func writeLine(_ body: [UInt8]) { write(String(decoding: body, as: UTF8.self) + "\n") }

    package static func write(_ bytes: ArraySlice<UInt8>) {
        var position = 0
        while position < bytes.count {
            let written = bytes.withUnsafeBytes { Glibc.write(1, $0.baseAddress.map { $0 + position }, $0.count - position) }
            if written < 0 {
                if errno == EINTR { continue }
                Exit.leave(errno == EPIPE ? 0 : 1)
            }
            position += written
        }
    }
}

/// An error in OpenAI's format.
package struct ErrorBody: Decodable {
    package struct Inner: Decodable { var message: String }
    package var error: Inner

    package static func message(_ body: [UInt8]) -> String? {
        JSONCoding.decode(ErrorBody.self, body)?.error.message
    }
}
