import Gossip
import NodeCore
import Storage

/// The names in the messages between this node and one peer. Across a link, both nodes are named with their federations, since the two may
/// have sites of the same name.
struct AccountChannel {
    let outgoing: SignedMessage.Sides
    let incoming: SignedMessage.Sides
    /// This node's name in its own rows, and in those of the peer.
    private let storedName: String
    private let sentName: String
    private let peerName: String

    init(me: NodeID, federation: String, peer: NodeID) {
        let sender = peer.federation == nil ? me : NodeID(federation: federation, site: me.site, node: me.node)
        outgoing = SignedMessage.Sides(federation: federation, from: sender, to: peer)
        incoming = SignedMessage.Sides(federation: peer.federation ?? federation, from: peer, to: sender)
        storedName = me.description
        sentName = sender.description
        peerName = peer.description
    }

    /// False for a row from before this node got another name. The peer would reject a whole message for it.
    func canSend(_ row: AccountRow) -> Bool { row.entry == storedName || row.server == storedName }

    func sent(_ row: AccountRow) -> AccountRow { sentName == storedName ? row : row.renaming(storedName, to: sentName) }

    /// A peer's row with this node's names. Nil unless it is valid, and about a request between the two nodes.
    func received(_ row: AccountRow) -> AccountRow? {
        guard row.isValid(between: peerName, and: sentName) else { return nil }
        return sentName == storedName ? row : row.localized(to: sentName).renaming(sentName, to: storedName)
    }

    /// A peer's reply with this node's names. Nil unless it is about the reported row.
    func received(_ reply: ReconciliationReply, to row: AccountRow) -> ReconciliationReply? {
        guard let given = reply.row else { return reply.verdict == .known ? nil : reply }
        guard let theirs = received(given), theirs.requestID == row.requestID, theirs.entry == row.entry,
            theirs.server == row.server
        else { return nil }
        return ReconciliationReply(reply.verdict, theirs)
    }
}

extension AccountRow {
    fileprivate func renaming(_ node: String, to name: String) -> AccountRow {
        var row = self
        if entry == node { row.entry = name }
        if server == node { row.server = name }
        return row
    }
}
