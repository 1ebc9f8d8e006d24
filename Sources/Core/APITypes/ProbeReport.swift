import Base
import Gossip

/// The response of `POST /mesh/probe`.
package struct ProbeReport: Codable {
    package struct Server: Codable {
        package var name: String
        @Omitted package var engine: String?
        /// Nil if it has not answered the probe. `reason` then says why.
        @Omitted package var results: ProbeResults?
        @Omitted package var reason: String?

        package init(name: String, engine: String?) {
            self.name = name
            self.engine = engine
        }
    }

    package var model: String
    package var servers: [Server]

    /// How long the node waits for the probes.
    package static let maxSeconds = 600.0

    package init(model: String, servers: [Server]) {
        self.model = model
        self.servers = servers
    }
}
