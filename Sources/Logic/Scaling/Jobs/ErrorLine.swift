/// Finds the line of a job's log that tells why its start has failed.
package enum ErrorLine {
    private static let maxScalars = 300
    private static let maxSearchedCharacters = 1000
    private static let errorWords = [
        "Error:", "Exception:", "error:", "error loading", "FATAL:", "ERROR  :", "command not found", "cannot be started",
        "No such file or directory", "cannot reach the node",
    ]
    /// Lines that only pass another error on, and lines of source in a traceback.
    private static let echoWords = [
        "See root cause above", "initialization failed due to an exception", "See stack trace", "WARNING", "Warning:",
        "raise ", "except ", "srun: error:", "slurmstepd: error:",
    ]
    /// What drivers and file systems say of a broken machine.
    private static let hostWords = [
        "ECC error", "Xid", "fallen off the bus", "CUDA driver initialization failed", "CUDA unknown error",
        "Driver/library version mismatch", "busy or unavailable", "system not yet initialized", "Stale file handle",
        "Input/output error", "Transport endpoint is not connected", "Free memory on device",
    ]
    private static let ownPrefix = "meshnode: "

    /// The last error that is no echo of an earlier one, or else the server's last line.
    package static func find(in log: String) -> String? {
        let lines = log.split(whereSeparator: \.isNewline).filter { !$0.allSatisfy(\.isWhitespace) }
        let error = lines.last { $0.containsAny(of: errorWords) && !$0.containsAny(of: echoWords) }
        guard let line = error ?? lines.last(where: { !$0.hasPrefix(ownPrefix) }) ?? lines.last else { return nil }
        let scalars = withoutTokens(message(of: line.prefix(maxSearchedCharacters))).unicodeScalars
        let visible = scalars.filter { ![.control, .format].contains($0.properties.generalCategory) }
        return String(String.UnicodeScalarView(visible.prefix(maxScalars)))
    }

    static func blamesHost(_ line: String) -> Bool { line[...].containsAny(of: hostWords) }

    /// Without colors, and without what vLLM puts before each line: `(Worker pid=9) ERROR 01-04 12:00:00 [core.py:100]`.
    private static func message(of line: Substring) -> String {
        let plain = String(line).replacing(/\e\[[0-9;]*m/, with: "")
        let heading = /(meshnode: )?(\([^)]*pid=\d+\) *)?(ERROR [0-9: -]+\[[^\]]*\])?\s*/
        return String(plain[(plain.prefixMatch(of: heading)?.range.upperBound ?? plain.startIndex)...])
    }

    /// A failed download may quote a token, or an address with a password or a signature.
    private static func withoutTokens(_ line: String) -> String {
        line.replacing(/hf_[A-Za-z0-9]{16,}/, with: "hf_…")
            .replacing(/:\/\/[^\/\s@]+@/, with: "://…@")
            .replacing(/\?[\w-]+=\S+/, with: "?…")
    }
}
