/// One thing that `meshnode globus check` tried.
struct CheckStep: Encodable, Equatable, Sendable {
    /// `token`, `scope`, `endpoint`, `functions`, `task`, `status`, `inference`, `batches`.
    var step: String
    /// What it was tried on: a client's, an endpoint's or a model's name.
    var of: String
    var ok: Bool
    var seconds: Double
    /// What was found.
    var says: String
    /// What to do where it failed.
    var advice: String?

    /// For people, on one line, or two where something is to be done.
    var text: String {
        let milliseconds = Int((seconds * 1000).rounded())
        let digits = String(milliseconds % 1000)
        let time = "\(milliseconds / 1000).\(String(repeating: "0", count: 3 - digits.count))\(digits) s"
        func fitted(_ text: String, behind head: String) -> String {
            head
                + text.wrapped(at: Width.columns.map { $0 - head.count }).joined(separator: "\n" + "".padded(to: head.count))
                + "\n"
        }
        let line = fitted(
            "\(Quoting.cut(of)): \(Quoting.cut(says, scalars: 1800))",
            behind: "\(ok ? "ok    " : "FAILED") \(step.padded(to: 10)) \(time.padded(to: 8)) ")
        return line + (advice.map { fitted(Quoting.cut($0, scalars: 500), behind: "       → ") } ?? "")
    }
}

/// Why a step failed, and what to do.
struct CheckFailure: Error, Equatable {
    var says: String
    var advice: String?

    init(_ says: String, advice: String? = nil) {
        self.says = says
        self.advice = advice
    }
}
