import APITypes
import Base
import LocalModels
import Selection
import Transport

extension RequestRecorder {
    public var isTracing: Bool { tracer != nil }

    /// Begins a request's trace. Returns nil if tracing is off; the request's trace headers are then forwarded unchanged.
    @inline(never)
    public func beginTrace(_ client: RequestBytes, requestID: RequestID, startedAt: UInt64, on worker: WorkerContext)
        -> RequestTrace?
    {
        tracer?.begin(
            client, requestID: requestID.description, startedAt: startedAt, seed: state.random(worker).generator.next())
    }

    /// Ends a request's trace, whatever its outcome.
    @inline(never)
    public func endTrace(
        _ trace: RequestTrace?, status: Int, isSecure: Bool, now: UInt64, requestID: RequestID, route: InferenceRoute,
        user: String?
    ) {
        guard let tracer, let recorder = trace?.recorder else { return }
        recorder.end(
            status: status, isSecure: isSecure, now: now, requestID: requestID.description, route: route,
            user: tracer.includesUserNames ? user : nil)
        tracer.end(recorder)
    }
}
