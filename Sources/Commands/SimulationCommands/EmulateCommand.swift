import CommandLine
import Emulation
import Glibc
import OperatingSystem
import Transport
import Trust

/// `meshnode emulate inference`: runs a simulated inference server, which marks every response as simulated.
package enum EmulateCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let speed = invocation.simulatedServer
        var settings = SimulatedServerSettings(model: invocation.text(.model) ?? "simulated")
        settings.address = invocation.text(.address) ?? "127.0.0.1"
        settings.port = UInt16(invocation.integer(.port) ?? 0)
        settings.initialState =
            invocation.text(.initialState).flatMap { SimulatedServerSettings.InitialState(rawValue: $0) } ?? .running
        settings.timeToFirstTokenSeconds = speed.timeToFirstTokenSeconds
        settings.tokensPerSecond = speed.tokensPerSecond
        settings.slots = speed.slots
        settings.startupSeconds = speed.startupSeconds
        settings.failureRate = speed.failureRate
        settings.contextTokens = speed.contextTokens
        let handle = try orFail { try SimulatedServer.start(settings) }
        Output.write("simulated inference server of \(settings.model) at \(handle.address)\n")
        try serveUntilSignal(at: "\(handle.address)", invocation)
    }
}

/// `meshnode emulate globus`: emulates Globus Auth, Groups and Compute, and marks every response as emulated.
package enum EmulateGlobusCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let path = invocation.text(.emulationConfig) ?? ""
        var settings = try orFail(exitCode: 2) { try GlobusEmulationSettings(configuration: try read(path), path: path) }
        settings.address = invocation.text(.address) ?? "127.0.0.1"
        settings.port = UInt16(invocation.integer(.port) ?? 0)
        settings.seed = invocation.integer(.seed).map { UInt64($0) } ?? UInt64.random(in: 0...UInt64(Int.max))
        let handle = try orFail { try GlobusEmulation.start(settings) }
        Output.write(
            "globus emulation at \(handle.address) (not Globus: people, tokens and tasks are made up; seed \(settings.seed))\n"
        )
        try serveUntilSignal(at: "\(handle.address)", invocation)
        handle.stopAndWait()
        Output.write("globus emulation ended\n")
    }

    /// Reads the configuration. Its secrets are fictitious, so the file's permissions are not checked.
    private static func read(_ path: String) throws(TransportError) -> [UInt8] {
        do {
            return Array(try PublicFile.readText(path).utf8)
        } catch { throw TransportError(.system, "\(path): \(error)") }
    }
}

/// Writes the address to the ready file, if one is wanted, and waits for SIGINT or SIGTERM.
private func serveUntilSignal(at address: String, _ invocation: Invocation) throws(CommandFailure) {
    if let path = invocation.text(.readyFile) { try orFail { try SecretFile.write(path, Array("\(address)\n".utf8)) } }
    while let signal = Signals.wait(), signal != SIGINT, signal != SIGTERM {}
}
