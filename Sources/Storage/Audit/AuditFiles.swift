import Glibc

/// Questions to the audit log of a state directory, which a running node may be writing. They block.
public enum AuditFiles {
    /// Refuses a log that another node has written. A missing or damaged one passes: a node begins it anew.
    public static func checkOwner(of directory: String, federation: String, site: String, node: String) throws(StorageError)
    {
        let path = "\(directory)/\(AuditFile.name)"
        guard access(path, R_OK | W_OK) == 0, let found = try? AuditFile.chain(Database(path: path, creates: false)).keeper
        else { return }
        try found.check(is: AuditKeeper(federation: federation, site: site, node: node), path: path)
    }

    /// Whether any file has an entry of a kind about a subject since a time.
    public static func contain(_ kind: AuditKind, about subject: String, sinceSeconds: Int64, in directory: String)
        throws(StorageError) -> Bool
    {
        for path in ["\(directory)/\(AuditFile.name)"] + AuditArchive.list(directory).map(\.path) {
            let database = try Database(path: path, creates: false)
            var query = try database.prepare(
                "SELECT 1 FROM entries WHERE kind = ? AND subject = ? AND at / 1000 > ? LIMIT 1")
            try query.bind(1, kind.rawValue)
            try query.bind(2, subject)
            try query.bind(3, sinceSeconds)
            if try query.step() { return true }
        }
        return false
    }
}

extension AuditKeeper {
    func check(is expected: AuditKeeper, path: String) throws(StorageError) {
        guard self != expected else { return }
        throw StorageError(
            .file, "\(path) is the audit log of \(site)/\(node) in \(federation), not of this node: move it away")
    }
}
