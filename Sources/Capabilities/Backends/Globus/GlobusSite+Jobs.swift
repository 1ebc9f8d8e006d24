import BackendsSettings
import Base
import Configuration
import Globus
import NodeCore
import OperatingSystem
import Scaling
import Synchronization

extension GlobusSite: JobEndpointClient {
    package func result(of order: String, source: String, at endpoint: JobEndpoint, seconds: Double) throws(LaunchError)
        -> WireValue
    {
        let function = if let configured = endpoint.function { configured } else { try jobsFunction(source: source) }
        let request = ComputeTaskRequest(
            endpoint: endpoint.id, function: function, arguments: TaskArguments.encode(rawArgumentsJSON: "[\(order)]"),
            endpointConfig: endpoint.endpointConfig, userRuntime: endpoint.userRuntime, deadlineSeconds: seconds)
        return try Blocking.run { () async throws(LaunchError) in try await self.result(of: request) }
    }

    private func jobsFunction(source: String) throws(LaunchError) -> String {
        try jobsRegistration.withLock { (_) throws(LaunchError) in
            try Blocking.run { () async throws(LaunchError) in
                do { return try await self.registered(.jobs(source: source)) } catch {
                    throw LaunchError("its function cannot be registered with Globus Compute: \(error)")
                }
            }
        }
    }

    private func result(of request: ComputeTaskRequest) async throws(LaunchError) -> WireValue {
        let outcome: ComputeOutcome
        do throws(ComputeFailure) { outcome = await (try service.submit(request)).outcome() } catch {
            outcome = .refused(error)
        }
        switch outcome {
        case .result(let serialized, _):
            do throws(WireError) { return try TaskResult.decode(serialized) } catch {
                throw LaunchError("the result of its Globus task cannot be read: \(error.message)")
            }
        case .failed(let text, _): throw LaunchError("its Globus task failed: \(RemoteFailure(exceptionText: text).summary)")
        case .refused(let refusal): throw LaunchError("Globus Compute takes no task: \(refusal.message)")
        case .lost(let reason): throw LaunchError(reason)
        case .deadline, .released:
            throw LaunchError(
                "no result from Globus Compute endpoint \(request.endpoint) within \(Int(request.deadlineSeconds)) s")
        }
    }
}
