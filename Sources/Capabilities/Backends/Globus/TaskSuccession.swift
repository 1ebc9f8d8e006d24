import CLinux
import Globus

// Parsl adds a job only when far more tasks are outstanding than it has workers, and knows nothing of walltimes. So when a job reports that it
// is about to drain, the node submits that many tasks, which hold the workers until Parsl has looked. The templates set `parallelism` so that
// no ordinary load is enough, and `max_blocks: 2`, so that nodes which ask at the same time get one successor.

extension GlobusBackend {
    /// As many as fit into one submission.
    private static let holdTasks = 128
    private static let holdSeconds = 3
    /// Requests that wait behind those tasks are not taken for stalled for this long.
    static let maxHoldSeconds = 20.0

    /// Asks once for the successor of a job.
    func requestSuccessor(of job: String) {
        guard let function, changeHistory({ $0.onJobEnding(job, now: mesh_monotonic_ns()) }) else {
            return
        }
        let request = ComputeTaskRequest(
            endpoint: settings.endpoint, function: function,
            arguments: TaskArguments.encode(rawArgumentsJSON: #"[{"version":1,"holdSeconds":\#(Self.holdSeconds)}]"#),
            endpointConfig: settings.endpointConfig, resourceSpecification: settings.resourceSpecification,
            userRuntime: settings.userRuntime, deadlineSeconds: 60)
        for _ in 0..<Self.holdTasks { _ = try? service.submit(request) }
        logEvent("job nears its end, so the endpoint is asked for the next; model=\(settings.model) job=\(job)")
    }
}
