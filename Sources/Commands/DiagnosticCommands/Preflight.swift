import Access
import AccessSettings
import Backends
import BackendsSettings
import Base
import Configuration
import Federation
import Membership
import NodeCore
import NodeFolder
import OperatingSystem
import Storage
import Transport
import Usage
import UsageSettings

/// Opens the files of a configuration as `meshnode serve` does, for `meshnode check`.
package enum Preflight {
    /// Returns the problems that would make `serve` fail or disable a model. Secrets in environment variables are not checked, because the
    /// service has its own environment.
    package static func problems(of configuration: NodeConfiguration) -> [String] {
        let log = Logger(level: .error, json: false, source: "check")
        var problems: [String] = []
        func open<Value>(_ field: String, _ body: () throws -> Value) {
            do { _ = try body() } catch { problems.append("\(field): \((error as? CommandFailure)?.message ?? "\(error)")") }
        }
        func secret(_ field: String, _ file: String?) {
            if file != nil { open(field) { try SecretSource(file: file, environment: nil).read() } }
        }
        if configuration.fips == .required { open("fips") { try FIPSRequirement.enforce() } }
        open("trust") { try MeshTrust.open(configuration, log) }
        open("trust.issuer") {
            try configuration.trust.issuer.map {
                try RegistrationAuthority($0, federation: configuration.federation, log: log)
            }
        }
        open("tls") { try configuration.tls.map(APISecurity.check) }
        open("siteSecretFile") { try SiteSecret(configuration) }
        open("proxy") { try configuration.proxy?.httpProxy() }
        open("audit.syslog") { try configuration.audit.syslog.map(SyslogSender.context) }
        open("tracing") { try TraceHeaders(file: configuration.tracing?.headersFile) }
        open("stateDirectory") {
            try AuditFiles.checkOwner(
                of: configuration.stateDirectory, is: configuration.fullName.auditOwner,
                or: configuration.formerNames.map(\.auditOwner))
        }
        secret("authentication.globus", configuration.authentication.globus?.secretFile)
        for issuer in configuration.authentication.issuers { secret("issuer \(issuer.name)", issuer.secretFile) }
        for entry in configuration.endUsers { secret("endUsers", entry.secretFile) }
        secret("globusCompute", configuration.globusCompute?.secretFile)
        if let compute = configuration.globusCompute, compute.internalSecretFile != nil {
            open("globusCompute") { try compute.internalSecret() }
        }
        for model in configuration.models {
            let field = "model \(model.id)"
            let key: String?
            switch model.backend {
            case .openAI(let server): key = server.keyFile ?? server.tokenFile
            case .first(let gateway):
                key = gateway.tokenFile
                secret(field, gateway.token?.secretFile)
            case .simulated, .globusCompute, .job: continue
            }
            if let key { open(field) { try TokenFile(path: key).readNow() } }
            if let tls = model.backend.tls, tls.caFile != nil || tls.clientCertificate != nil {
                open(field) { try tls.context() }
            }
        }
        return problems + commandProblems(of: configuration).filter { !$0.dependsOnPath }.map(\.text)
    }

    /// Programs that this shell's PATH lacks, although the service's may have them, and names that users may be able to edit.
    static func warnings(of configuration: NodeConfiguration) -> [String] {
        commandProblems(of: configuration).filter(\.dependsOnPath).map(\.text) + EditableNames.warnings(of: configuration)
            + configuration.certificateWarnings
    }

    private static func commandProblems(of configuration: NodeConfiguration) -> [(text: String, dependsOnPath: Bool)] {
        configuration.models.flatMap { model in
            model.commands.compactMap { name, command in
                guard let program = command.first, let problem = ProgramLaunch.problem(withProgram: program) else {
                    return nil
                }
                return ("model \(model.id): \(name): \(problem)", !program.contains { $0 == "/" || $0 == " " })
            }
        }
    }
}
