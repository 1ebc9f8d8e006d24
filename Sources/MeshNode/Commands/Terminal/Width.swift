import Base
import Glibc

/// How wide this command's output may be.
enum Width {
    private static let limit = Locked<Int?>(nil)

    /// Columns of texts that only people read, wherever they are written to.
    static let ofProse = 100

    /// nil: a line for each row, however long, as programs at the end of a pipe expect.
    static var columns: Int? { limit.withLock { $0 } }

    /// Fits a command that has `--wide`, and was run without it, to the terminal. `COLUMNS` is not read: scripts inherit it.
    static func choose(for invocation: Invocation) {
        let command = CommandSpecification.all.first { $0.name == invocation.command }
        guard command?.options.contains(where: { $0.name == OptionSpecification.wide.name }) == true, !invocation.flag(.wide)
        else { return }
        var size = winsize()
        _ = ioctl(1, UInt(TIOCGWINSZ), &size)
        let columns = Int(size.ws_col)
        if columns > 0 { limit.withLock { $0 = max(columns, 40) } }
    }
}

extension String {
    func padded(to width: Int) -> String { self + String(repeating: " ", count: Swift.max(0, width - count)) }

    /// Lines broken at spaces. A longer word stays whole, since somebody may want to copy it.
    func wrapped(at width: Int?) -> [String] {
        guard let width, count > width else { return [self] }
        var lines: [String] = []
        for word in split(separator: " ") {
            if let last = lines.last, last.count + 1 + word.count <= width {
                lines[lines.count - 1] += " " + word
            } else {
                lines.append(String(word))
            }
        }
        return lines
    }
}
