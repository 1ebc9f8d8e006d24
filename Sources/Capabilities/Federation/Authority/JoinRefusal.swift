import Base

/// Why a join is rejected. Each case calls for a different action by the facility.
enum JoinRefusal: Error, Sendable, Equatable {
    /// The invitation is forged, altered, or from another node.
    case unknownInvite
    case expiredInvite(at: Int64)
    /// The invitation's node count is used up.
    case usedInvite(nodes: Int)
    /// The site, or a node of it, was revoked after it was invited.
    case revokedSite(String)
    /// Another key has this name.
    case nameTaken(site: String, node: String)
    /// The invitation could take over this name, but its holder answers.
    case nameInUse(site: String, node: String)
    /// A host name or address belongs to another site.
    case addressTaken(String)
    /// The join request is malformed.
    case badRequest(String)
    /// This node does not sign certificates. `others` lists the known nodes that do.
    case notAnAuthority(others: [String])
    /// A failure that the facility cannot fix.
    case failed(String)

    /// The status and `code` of the response.
    var code: (status: Int, text: String) {
        switch self {
        case .unknownInvite: (403, "invite_unknown")
        case .expiredInvite: (403, "invite_expired")
        case .usedInvite: (409, "invite_used")
        case .revokedSite: (403, "site_revoked")
        case .nameTaken, .nameInUse: (409, "name_taken")
        case .addressTaken: (409, "address_taken")
        case .badRequest: (400, "bad_request")
        case .notAnAuthority: (421, "not_an_authority")
        case .failed: (503, "authority_unavailable")
        }
    }

    /// The error message for the facility.
    var message: String {
        switch self {
        case .unknownInvite:
            "unknown invitation: ask the federation's founder for a new one"
        case .expiredInvite(let at):
            "this invitation expired at \(Timestamp.text(seconds: at)): ask the federation's founder for a new one"
        case .usedInvite(let nodes):
            "this invitation was already used\(nodes == 1 ? "" : ", by all \(nodes) nodes that it is for"): if that was not you, "
                + "tell the federation's founder; else ask for a new one"
        case .revokedSite(let site):
            "the site \(site), or a node of it, was revoked after this invitation was created: ask the federation's founder for a new one"
        case .nameTaken(let site, let node):
            "another node has the name \(site)/\(node): choose another with --node, or have the operator revoke that one first"
        case .nameInUse(let site, let node):
            "another node has the name \(site)/\(node), and answers: stop that one and run this again in a minute, or choose another name with --node"
        case .addressTaken(let name):
            "another site has the address \(name): if it is not this node's, correct --advertise-mesh and --advertise-api"
        case .badRequest(let reason): "invalid join request: \(reason)"
        case .notAnAuthority(let others):
            "this node signs no certificates"
                + (others.isEmpty
                    ? ", and knows of no node that does: ask the federation's founder"
                    : "; these do: \(others.joined(separator: ", ")): ask the operator for an invitation from one of them")
        case .failed(let reason): "the invitation is valid, but the certificate could not be issued: \(reason); try again"
        }
    }
}
