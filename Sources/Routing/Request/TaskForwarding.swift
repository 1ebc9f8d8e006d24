import APITypes
import Base
import Gossip
import LocalModels
import Selection
import ServerProfiles
import Transport

// A task is a request for one of a model's own endpoints. A node reads its `model` and `endpoint`, and nothing else of it or of its response.

extension InferenceRequest {
    /// Records the endpoint of a task.
    ///
    /// - Parameter bytes: the body that `member` is in.
    @inline(never)
    public func address(to member: EndpointMember, in bytes: UnsafeRawBufferPointer) {
        needs.endpoint = JSONScanner.text(bytes, in: member.name)
        endpointRemoval = member.removal
    }

    /// Begins the head of a task for a server. As behind a FIRST gateway, the server gets the endpoint in its path instead of the body, and the
    /// user in a header.
    @inline(never)
    func startTask(at server: InferenceServer, _ connection: HTTPClientConnection) {
        guard let endpoint = needs.endpoint, let endpointRemoval, !server.isGateway else {
            return connection.startRequest("POST", server.paths.target(route.path.description))
        }
        attempt.form.splices = [BodySplice(endpointRemoval, [])]
        connection.startRequest("POST", "\(server.paths.api)/\(endpoint)")
        if let user = inFlight.user { connection.field("X-First-User-Id", percentEncoded(user.identity.person)) }
    }
}

extension HTTPClientConnection {
    var declaresJSON: Bool {
        head.first(.contentType).map { beginsFolded(UnsafeRawBufferPointer(rebasing: headBytes[$0]), "application/json") }
            ?? false
    }
}
