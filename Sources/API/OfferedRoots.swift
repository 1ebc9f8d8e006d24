import APITypes
import Base
import Trust

extension NodeAPI {
    /// The root for one of this node's names; nil if it has none to offer.
    package func root(for host: String?) -> OfferedRoot? {
        host.flatMap { host in roots.current.first { $0.names.contains(host) } }
    }
}
