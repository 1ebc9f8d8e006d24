import Dispatching
import Selection

/// Runs a node's `Dispatcher` before each site's server.
extension StudyWorld {
    private static let onlyServer: ServerID = 0

    mutating func addDispatcher(at site: Int) {
        var settings = Dispatcher.Settings()
        settings.queueLimit = inputs.requests.count
        var dispatcher = Dispatcher(slots: sites[site].slots, settings: settings)
        dispatcher.offer(ServerOffer(), at: Self.onlyServer, cache: views[site][site].cache)
        dispatchers.append((dispatcher, [:]))
    }

    /// A study has no users, so requests keep their order.
    func dispatchRequest(_ request: Int) -> DispatchRequest {
        var result = DispatchRequest()
        result.prompt = requestProgress[request].prompt
        result.promptTokens = Int(inputs.requests[request].input)
        result.isStream = true
        result.arrivedAt = now
        return result
    }

    mutating func enqueue(_ request: Int, at site: Int) {
        guard let ticket = dispatchers[site].dispatcher.enqueue(dispatchRequest(request))?.ticket else {
            preconditionFailure("the queue has a place for each request")
        }
        requestProgress[request].ticket = ticket
        dispatchers[site].requests[ticket] = request
    }

    /// - Returns: the requests that the server gets now.
    mutating func dispatch(at site: Int) -> [Int] {
        let server = sites[site].server
        let metrics = ServerMetrics(
            running: server.running.count, waiting: server.waiting.count, memoryShare: server.memoryShare)
        dispatchers[site].dispatcher.onPoll(metrics, of: Self.onlyServer, now: now)
        let tickets = dispatchers[site].dispatcher.dispatch(now: now)
        return tickets.compactMap { dispatchers[site].requests[$0] }
    }

    mutating func release(_ request: Int, at site: Int) {
        guard placement == .best else { return }
        let ticket = requestProgress[request].ticket
        dispatchers[site].dispatcher.onEnd(of: ticket)
        dispatchers[site].requests[ticket] = nil
    }
}
