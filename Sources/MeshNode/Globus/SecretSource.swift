import Base
import Glibc
import Globus
import Trust

/// A secret in a file or in an environment variable, read anew each time it is needed.
struct SecretSource: Sendable {
    let file: String?
    let environment: String?

    init(file: String?, environment: String?) {
        self.file = file
        self.environment = environment
    }

    /// - Throws: `.configuration` naming where the secret should be, never what is there.
    @Sendable func read() throws(GlobusError) -> String {
        let secret: String
        if let file {
            do {
                secret = SecretText.token(in: try SecretFile.read(file))
            } catch { throw GlobusError(.configuration, "\(error)") }
        } else if let environment {
            guard let value = getenv(environment) else {
                throw GlobusError(.configuration, "the variable \(environment), which should hold a secret, is not set")
            }
            secret = SecretText.token(in: Array(String(cString: value).utf8))
        } else {
            secret = ""
        }
        guard !secret.isEmpty else {
            throw GlobusError(.configuration, "the secret in \(file ?? environment ?? "") is empty")
        }
        return secret
    }
}
