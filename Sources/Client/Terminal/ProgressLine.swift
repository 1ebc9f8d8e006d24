import Glibc

/// A progress line that updates in place. Shown only on a terminal.
package struct ProgressLine: Sendable {
    let isShown = isatty(2) == 1
    private let name: String

    package init(_ name: String) { self.name = name }

    package func show(_ text: String) { write("\r\u{1B}[K\(fitting("\(name): \(text)"))") }
    package func clear() { write("\r\u{1B}[K") }

    /// Truncates text to the terminal's width, because a wrapped line could not be erased.
    private func fitting(_ text: String) -> String {
        var size = winsize()
        guard isShown, ioctl(2, UInt(TIOCGWINSZ), &size) == 0, size.ws_col > 1 else { return text }
        return String(text.prefix(Int(size.ws_col) - 1))
    }

    private func write(_ text: String) {
        guard isShown else { return }
        let bytes = Array(text.utf8)
        _ = Glibc.write(2, bytes, bytes.count)
    }
}
