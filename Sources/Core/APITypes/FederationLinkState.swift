/// The state of a node's link with another federation.
package enum FederationLinkState: String, CaseIterable, Sendable {
    /// The first poll has not ended yet.
    case connecting
    case up
    /// The last poll failed, but the offers from before it are still used.
    case suspect
    case down
    /// It has no gateways, so only the other side connects.
    case passive
}
