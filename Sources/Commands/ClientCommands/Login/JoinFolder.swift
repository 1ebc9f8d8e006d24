import Glibc
import Storage
import Trust

/// A node's folder as `join` fills it: the key before anything is sent, and the configuration last. Running the command again completes an
/// interrupted join.
package struct JoinFolder {
    /// The folder's absolute path.
    package let path: String
    /// Begins the names of the files that belong to one federation. Empty for the node's first.
    package var identityPrefix = ""

    package var keyFile: String { "\(path)/\(identityPrefix)node.key" }
    package var certificateFile: String { "\(path)/\(identityPrefix)node.pem" }
    package var rootsFile: String { "\(path)/\(identityPrefix)ca.pem" }
    package var stateDirectory: String { path + "/state" }
    package var configurationFile: String { path + "/node.json5" }
    package var operatorTokenFile: String { path + "/operator.token" }
    package var issuerFile: String { "\(path)/\(identityPrefix)issuer.pem" }
    package var issuerKeyFile: String { "\(path)/\(identityPrefix)issuer.key" }

    package init(_ argument: String) {
        let relativePath = argument.split(separator: "/").filter { $0 != "." }.joined(separator: "/")
        var path = argument.hasPrefix("/") ? argument : Self.workingDirectory + "/" + relativePath
        while path.count > 1, path.hasSuffix("/") { path.removeLast() }
        self.path = path
    }

    /// With the names of the files for a later federation.
    package func inFederation(_ federation: String) -> JoinFolder {
        var folder = self
        folder.identityPrefix = "\(federation)."
        return folder
    }

    package static var workingDirectory: String {
        guard let directory = getcwd(nil, 0) else { return "." }
        defer { free(directory) }
        return String(cString: directory)
    }

    /// Whether a join was completed here.
    package var isComplete: Bool { access(configurationFile, F_OK) == 0 }

    /// This node's private key, which is generated here and never sent. The key of an interrupted join is reused.
    package func key() throws(TrustError) -> PrivateKey {
        try SecretFile.makeDirectory(path)
        if access(keyFile, F_OK) == 0 { return try PrivateKey(pemFile: keyFile) }
        let key = try PrivateKey.generate()
        try key.write(pemFile: keyFile)
        return key
    }

    /// The first operator token, stored in a file that only its owner can read. The configuration holds its digest.
    package func operatorToken() throws(TrustError) -> String {
        if access(operatorTokenFile, F_OK) == 0 {
            let token = try SecretFile.readText(operatorTokenFile).filter { !$0.isWhitespace }
            if token.utf8.count >= 32 { return token }
        }
        let token = Random.token()
        try SecretFile.write(operatorTokenFile, Array("\(token)\n".utf8))
        return token
    }
}

extension JoinFolder {
    package static let packagedDirectory = "/etc/meshnode"

    /// Nodes set up on this machine that the caller operates: the package's, and those in the working directory or its subdirectories.
    /// The shared one is not among them.
    package static var nearby: [JoinFolder] {
        let owned = (["."] + DirectoryNames.all(in: ".").sorted().prefix(1000)).map(JoinFolder.init).filter { folder in
            var status = stat()
            return stat(folder.configurationFile, &status) == 0 && status.st_uid == geteuid()
        }
        return ([JoinFolder(packagedDirectory)] + owned).filter {
            access($0.operatorTokenFile, R_OK) == 0 && $0.path != shared?.path
        }
    }
}
