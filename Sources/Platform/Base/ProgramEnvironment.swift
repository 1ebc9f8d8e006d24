import Glibc

/// The environment for child processes: this process's own, minus variables that hold secrets.
///
/// A scheduler such as Slurm copies the environment of `sbatch` to the job, where others may read it.
public enum ProgramEnvironment {
    private static let withheld = Locked<Set<String>>([])

    /// Variables that this process is configured to read secrets from.
    public static var secretVariables: Set<String> { withheld.withLock { $0 } }

    /// Hides the given variables from all future child processes, even if their names do not look secret.
    public static func withhold(_ names: [String]) { withheld.withLock { $0.formUnion(names) } }

    /// - Parameter passing: variables that the child needs even though they hold secrets.
    public static func variables(passing: [String] = []) -> [String: String] {
        var entries: [String] = []
        var next = environ
        while let entry = next.pointee {
            entries.append(String(cString: entry))
            next += 1
        }
        return variables(of: entries, withholding: secretVariables, passing: passing)
    }

    /// - Parameter entries: variables in the form `NAME=VALUE`.
    static func variables(of entries: [String], withholding secrets: Set<String>, passing: [String]) -> [String: String] {
        var variables: [String: String] = [:]
        for entry in entries {
            let parts = entry.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            guard parts.count == 2 else { continue }
            let name = String(parts[0])
            guard passing.contains(name) || !(secrets.contains(name) || isNamedLikeSecret(name)) else { continue }
            variables[name] = String(parts[1])
        }
        return variables
    }

    /// Whether the name belongs to MeshNode's own commands (`MESHNODE_TOKEN`, `MESHNODE_PASSPHRASE`) or suggests a key, token, secret or
    /// password.
    static func isNamedLikeSecret(_ name: String) -> Bool {
        let name = name.uppercased()
        if name.hasPrefix("MESHNODE_") || name.hasSuffix("_PWD") || name.hasSuffix("_JWT") { return true }
        // TOKENIZERS_PARALLELISM is a setting of Hugging Face's libraries.
        let words = name.split(separator: "_").filter { !$0.hasPrefix("TOKENIZ") }
        return words.contains { word in secretWords.contains { word.contains($0) } }
    }

    private static let secretWords = ["KEY", "TOKEN", "SECRET", "PASSWORD", "PASSWD", "PASSPHRASE", "CREDENTIAL"]
}

extension ProgramEnvironment {
    /// The home directory of this process's user: `HOME`, or else the user's entry.
    public static var homeDirectory: String? {
        let found =
            getenv("HOME").map { String(cString: $0) } ?? getpwuid(geteuid())?.pointee.pw_dir.map { String(cString: $0) }
        return found?.hasPrefix("/") == true ? found : nil
    }
}
