import AccessSettings
import BackendsSettings
import CommandLine
import Configuration
import Globus
import NodeFolder
import OperatingSystem

/// A site's clients at Globus Auth, from the options of `globus setup` and from what the node's file has already.
struct SiteClients {
    private typealias Options = GlobusSetupOptions

    struct Credentials {
        let id: String
        /// Nil if the node's file names a variable instead.
        let secretFile: String?

        fileprivate var settings: [Setting] {
            [Setting("clientId", .text(id))] + (secretFile.map { [Setting("secretFile", .text($0))] } ?? [])
        }
    }

    /// The client that checks users' tokens.
    let login: Credentials
    /// The client that owns endpoints and tasks.
    let compute: Credentials
    /// The public client for logins, once it is known.
    var nativeID: String?
    let authURL: String
    private let writtenLogin: GlobusConfiguration?
    private let writtenCompute: GlobusComputeConfiguration?

    init(_ invocation: Invocation, file: NodeFileChange?) throws(CommandFailure) {
        let computeID = invocation.text(Options.computeClientID)
        let computeSecret = invocation.text(Options.computeSecretFile).map(ConfigurationFile.absolute)
        guard (computeID == nil) == (computeSecret == nil) else {
            throw CommandFailure(
                exitCode: 2, message: "globus setup: --compute-client-id and --compute-secret-file need each other")
        }
        writtenLogin = file?.configuration.authentication.globus
        writtenCompute = file?.configuration.globusCompute
        login = Credentials(
            id: invocation.text(Options.clientID)?.lowercased() ?? "",
            secretFile: invocation.text(Options.secretFile).map(ConfigurationFile.absolute))
        let givenCompute = computeID.map { Credentials(id: $0.lowercased(), secretFile: computeSecret) }
        let keptCompute = writtenCompute.map { Credentials(id: $0.clientID, secretFile: $0.secretFile) }
        let defaultCompute = keptCompute?.id == login.id ? login : keptCompute ?? login
        compute = givenCompute ?? defaultCompute
        let writtenNativeID = writtenLogin?.clientID == login.id ? writtenLogin?.nativeClientID : nil
        nativeID = invocation.text(Options.nativeClientID) ?? writtenNativeID

        let url =
            invocation.text(Options.authURL) ?? writtenLogin?.reach.auth ?? writtenCompute?.services.auth
            ?? GlobusServices().auth
        guard let address = WebAddress(url), address.scheme == "https" || address.isLoopback else {
            throw CommandFailure(exitCode: 2, message: "invalid --auth-url \(Quoting.excerpt(url)): the secret needs https")
        }
        authURL = address.origin
        guard let file, !invocation.flag(Options.replace) else { return }
        try Self.refuseChange(from: writtenLogin?.clientID, to: login.id, in: "authentication.globus of \(file.path)")
        try Self.refuseChange(from: writtenCompute?.clientID, to: compute.id, in: "globusCompute of \(file.path)")
    }

    /// Another client ends every login, or loses the endpoints.
    private static func refuseChange(from written: String?, to given: String, in place: String) throws(CommandFailure) {
        guard let written, written != given else { return }
        throw CommandFailure(
            exitCode: 1, message: "\(place) has the client \(written): give --replace to use \(given) instead")
    }

    /// The members of `authentication.globus`.
    var loginSettings: [Setting] {
        let isWritten = writtenLogin?.clientID == login.id && [nil, login.secretFile].contains(writtenLogin?.secretFile)
        let native = nativeID.map { [Setting("nativeClientId", .text($0))] } ?? []
        return (isWritten ? [] : login.settings) + native + services(["auth", "groups"], written: writtenLogin?.reach)
    }

    /// The members of `globusCompute`.
    var computeSettings: [Setting] {
        let isWritten =
            writtenCompute?.clientID == compute.id && [nil, compute.secretFile].contains(writtenCompute?.secretFile)
        return (isWritten ? [] : compute.settings) + services(["auth", "compute"], written: writtenCompute?.services)
    }

    /// Another Globus Auth than Globus's own is an emulation, which has all services at one address.
    private func services(_ names: [String], written: GlobusServicesConfiguration?) -> [Setting] {
        guard WebAddress(written?.auth ?? GlobusServices().auth)?.origin != authURL else { return [] }
        let hosted = GlobusServices()
        let wanted = WebAddress(hosted.auth)?.origin == authURL ? hosted : GlobusServices(everythingAt: authURL)
        let all = [
            Setting("auth", .text(wanted.auth)), Setting("groups", .text(wanted.groups)),
            Setting("compute", .text(wanted.compute)),
        ]
        return [Setting("services", .object(all.filter { names.contains($0.key) }))]
    }
}
