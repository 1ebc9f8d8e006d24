import Base
import Glibc
import Globus
import Logins
import Trust

/// A secret in a file or an environment variable. It is read again on each use.
package struct SecretSource: Sendable {
    package let file: String?
    package let environment: String?

    package init(file: String?, environment: String?) {
        self.file = file
        self.environment = environment
    }

    /// - Throws: `.configuration`, naming the secret's location but never its content.
    @Sendable package func read() throws(ServiceError) -> String {
        let secret: String
        if let file {
            do {
                secret = SecretText.token(in: try SecretFile.readText(file))
            } catch { throw ServiceError(.configuration, "\(error)") }
        } else if let environment {
            guard let value = getenv(environment) else {
                throw ServiceError(.configuration, "the variable \(environment), which should hold a secret, is not set")
            }
            secret = SecretText.token(in: String(cString: value))
        } else {
            secret = ""
        }
        guard !secret.isEmpty else {
            throw ServiceError(.configuration, "the secret in \(file ?? environment ?? "") is empty")
        }
        return secret
    }
}
