import Backends
import CLinux
import CommandLine
import Configuration
import Findings
import OperatingSystem

/// The result of one step of `meshnode globus check`.
struct CheckStep: Encodable, Equatable, Sendable {
    /// `token`, `scope`, `introspect`, `groups`, `endpoint`, `functions`, `task`, `status`, `inference`, `batches`, `scheduler`, `job`.
    var step: String
    /// The name of the client, endpoint or model that was checked.
    var of: String
    var ok: Bool
    var seconds: Double
    /// The result, as text.
    var says: String
    /// What to do if the step failed.
    var advice: String?

    /// The step as `doctor` shows it.
    var finding: Finding {
        let what = "\(step) of \(Quoting.cut(of)): \(Quoting.cut(says, scalars: Self.maxScalars))"
        return ok ? .ok("globus", what) : .fail("globus", what, advice)
    }

    private static let maxScalars = 1800

    /// The human-readable form: one line, and a second one if there is advice.
    var text: String {
        let milliseconds = Int((seconds * 1000).rounded())
        let digits = String(milliseconds % 1000)
        let time = "\(milliseconds / 1000).\(String(repeating: "0", count: 3 - digits.count))\(digits) s"
        func wrapped(_ text: String, after head: String) -> String {
            head
                + text.wrapped(at: Width.columns.map { $0 - head.count }).joined(separator: "\n" + "".padded(to: head.count))
                + "\n"
        }
        let line = wrapped(
            "\(Quoting.cut(of)): \(Quoting.cut(says, scalars: Self.maxScalars))",
            after: "\(ok ? "ok    " : "FAILED") \(step.padded(to: 10)) \(time.padded(to: 8)) ")
        return line + (advice.map { wrapped(Quoting.cut($0, scalars: 500), after: "       → ") } ?? "")
    }
}

/// A check that times and reports each of its steps.
protocol SteppedCheck: Sendable {}

extension SteppedCheck {
    func step(
        _ name: String, _ subject: String, _ report: (CheckStep) -> Void,
        _ body: @escaping @Sendable () async throws(CheckFailure) -> String
    ) -> Bool {
        blockingStep(name, subject, report) { () throws(CheckFailure) in try Blocking.run(body) }
    }

    func blockingStep(
        _ name: String, _ subject: String, _ report: (CheckStep) -> Void, _ body: () throws(CheckFailure) -> String
    ) -> Bool {
        let startedAt = mesh_monotonic_ns()
        func finish(_ ok: Bool, _ summary: String, _ advice: String?) -> Bool {
            let milliseconds = ((mesh_monotonic_ns() - startedAt) + 500_000) / 1_000_000
            report(
                CheckStep(
                    step: name, of: subject, ok: ok, seconds: Double(milliseconds) / 1000, says: summary, advice: advice))
            return ok
        }
        do throws(CheckFailure) {
            return finish(true, try body(), nil)
        } catch { return finish(false, error.message, error.advice) }
    }
}
