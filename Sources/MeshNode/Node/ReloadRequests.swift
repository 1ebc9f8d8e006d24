import API
import APITypes
import Base
import ClientCommands
import ClientSetup
import Glibc
import OperatingSystem
import Transport

/// `POST /mesh/reload`: has the main thread reload the configuration as on SIGHUP, and responds with the outcome.
final class ReloadRequests: Sendable {
    typealias Waiter = CheckedContinuation<Result<ReloadOutcome, APIError>, Never>

    /// Nil once the node is stopping.
    private let waiters = Locked<[Waiter]?>([])

    func register(in registry: inout Registry) {
        registry.route(
            "reload", .post, ReloadCommand.path, role: .operate, handler: reload,
            .init(
                .operators, "Read the configuration file again",
                text:
                    "`waiting`: the changes that need a restart. `restarts`: the node does that itself, after a change of its federation. An invalid file gets 422 and changes nothing.",
                response: .of(ReloadOutcome.self)))
    }

    /// Runs a reload, and answers the requests that came before it began.
    func answer(with reload: () -> Result<ReloadOutcome, CommandFailure>) {
        let waiting = waiters.withLock { waiters in
            defer { waiters?.removeAll() }
            return waiters ?? []
        }
        let result = reload().mapError { APIError(422, code: "invalid_configuration", $0.message) }
        for waiter in waiting { waiter.resume(returning: result) }
    }

    /// Refuses the waiting requests and all later ones.
    func close() {
        for waiter in waiters.withLock({ $0.take() }) ?? [] { waiter.resume(returning: .failure(Self.stopping)) }
    }

    private static let stopping = APIError(
        503, type: "server_error", code: "node_stopping", "this node is stopping; it reads the file at its next start")

    private func reload(_ call: HTTPCall) async throws(APIError) {
        let result = await withCheckedContinuation { (waiter: Waiter) in
            let isQueued = waiters.withLock { $0?.append(waiter) != nil }
            guard isQueued else { return waiter.resume(returning: .failure(Self.stopping)) }
            kill(getpid(), SIGHUP)
        }
        await call.respond(try result.get())
    }
}
