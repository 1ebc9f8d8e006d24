public import Transport

extension Router {
    /// A request has come; nil: nothing is traced, and what its head says of a trace is passed on as it is.
    @inline(never)
    public func beginTrace(_ client: RequestBytes, requestID: String, startedAt: UInt64, on worker: WorkerContext)
        -> RequestTrace?
    {
        tracer?.begin(client, requestID: requestID, startedAt: startedAt, seed: random(worker).generator.next())
    }

    /// It is over, whatever came of it.
    @inline(never)
    public func endTrace(
        _ trace: RequestTrace?, status: Int, isSecure: Bool, now: UInt64, requestID: String, route: InferenceRoute,
        user: String?
    ) {
        guard let tracer, let recorder = trace?.recorder else { return }
        recorder.end(
            status: status, isSecure: isSecure, now: now, requestID: requestID, route: route,
            user: tracer.tellsUsers ? user : nil)
        tracer.end(recorder)
    }
}
