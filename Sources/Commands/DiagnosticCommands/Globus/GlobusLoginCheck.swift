import Access
import AccessSettings
import Backends
import Configuration
import Globus
import Logins
import OperatingSystem
import Transport

/// Checks in turn what a login with Globus needs: the scope, the introspection of a token, and Globus Groups.
struct GlobusLoginCheck: SteppedCheck {
    private let login: GlobusConfiguration
    private let registration: ClientRegistration
    private let probe: LoginProbe

    /// Returns nil if users do not log in with Globus.
    init?(_ configuration: NodeConfiguration) {
        guard let login = configuration.authentication.globus else { return nil }
        self.login = login
        let secret = SecretSource(file: login.secretFile, environment: login.secretEnvironment)
        let client = ConfidentialClient(clientID: login.clientID, secret: secret.read)
        let web = WebClient(login.reach.webSettings(try? configuration.proxy?.httpProxy()))
        registration = ClientRegistration(client: client, services: login.reach.services, web: web)
        var settings = IntrospectionSettings(client: client, scope: login.scope)
        settings.policies = login.policies
        probe = LoginProbe(settings: settings, services: login.reach.services, web: web)
    }

    /// - Returns: whether all steps succeeded. None runs after a failed one.
    func run(_ report: (CheckStep) -> Void) -> Bool {
        let subject = "client \(login.clientID)"
        guard step("scope", subject, report, { () async throws(CheckFailure) in try await scope() }),
            step("introspect", subject, report, { () async throws(CheckFailure) in try await introspection() })
        else { return false }
        guard login.groups else { return true }
        return step("groups", subject, report) { () async throws(CheckFailure) in try await groups() }
    }

    /// The scope of users' tokens, and whether it lets the node read their groups.
    private func scope() async throws(CheckFailure) -> String {
        let found: ClientRegistration.Scope?
        do throws(ServiceError) { found = try await registration.scope(named: login.requiredScope) } catch {
            throw failure(error, advice: Self.clientAdvice)
        }
        let advice = "run: meshnode globus setup --client-id \(login.clientID) --secret-file \(login.secretFile ?? "FILE")"
        guard let found else { throw CheckFailure("the scope \(login.requiredScope) does not exist", advice: advice) }
        let names = found.dependencies.map { $0.id == ClientRegistration.groupsScopeID ? "Globus Groups" : $0.id }
        let summary = "\(login.requiredScope) depends on \(names.isEmpty ? "nothing" : names.joined(separator: ", "))"
        guard login.groups else { return summary }
        guard found.readsGroups else { throw CheckFailure("\(summary), so users' groups cannot be read", advice: advice) }
        let refusal: String?
        do throws(ServiceError) { refusal = try await registration.refusalToActForUsers() } catch {
            throw failure(error, advice: Self.clientAdvice)
        }
        guard let refusal else { return summary }
        throw CheckFailure(
            "\(summary), but this client may not act for users, so their groups cannot be read: \(refusal)",
            advice: "register a service API for authentication.globus; a service account suits only globusCompute")
    }

    private func introspection() async throws(CheckFailure) -> String {
        do throws(ServiceError) {
            return try await probe.introspect()
                ? "Globus Auth confirms a token for this scope" : "Globus Auth \(Self.withoutToken)"
        } catch { throw failure(error, advice: "check that scope and policies of authentication.globus are this client's") }
    }

    private func groups() async throws(CheckFailure) -> String {
        do throws(ServiceError) {
            return try await probe.readGroups()
                ? "Globus Groups lists the groups of that token" : "Globus Groups \(Self.withoutToken)"
        } catch { throw failure(error, advice: "if no rule names a group, set groups: false in authentication.globus") }
    }

    private static let clientAdvice = "check clientId and the secret of authentication.globus"
    private static let withoutToken = "answers; this client gets no token to try there, so try meshnode login"

    private func failure(_ error: ServiceError, advice: String) -> CheckFailure {
        guard error.isTransient else { return CheckFailure(error.message, advice: advice) }
        let services = login.reach.services
        return CheckFailure(
            error.message,
            advice:
                "can this machine reach \(services.auth) and \(services.groups)? authentication.globus.services.proxy sets a proxy"
        )
    }
}
