import Client
import Configuration
import Host
import Transport

/// `meshnode serve --config node.json5`: runs one node until a signal ends it.
enum ServeCommand {
    static func run(_ invocation: Invocation) throws(CommandFailure) {
        let path = invocation.text(.config) ?? ""
        let (configuration, manager) = (try load(path), ServiceManager())
        try PackagedService.refuseRoot(in: configuration.stateDirectory)
        Descriptors.raiseLimit()
        let node = try manager.extendingTimeout { () throws(CommandFailure) in try Node(configuration) }
        node.run(path, under: manager)
    }

    /// Loads the configuration and enforces FIPS if it requires that. Call this before anything else uses OpenSSL.
    static func load(_ path: String) throws(CommandFailure) -> NodeConfiguration {
        let configuration = try read(path)
        if configuration.fips == .required { try FIPSRequirement.enforce() }
        return configuration
    }

    /// Loads the configuration without enforcing FIPS.
    static func read(_ path: String, validatingFiles: Bool = false) throws(CommandFailure) -> NodeConfiguration {
        try orFail(exitCode: 2) { try NodeConfiguration.load(path: path, validatingFiles: validatingFiles) }
    }
}
