import API
import APITypes
import Base
import OperatingSystem

/// A request to invite a site.
struct InviteRequest: Sendable, Equatable {
    var site: String
    /// How many nodes may join with the invitation.
    var nodes = 1
    var expiresInSeconds: Int64 = 86_400
    /// The identity provider domains that the site may vouch for. If nil, a member keeps its domains and a new site gets none.
    var domains: [String]?
    /// Whether the invitation adds nodes to a site that is already a member.
    var addsNodes = false
    /// The `HOST:PORT` that the site should contact; nil for the inviting node's advertised mesh address.
    var address: String?

    static let nodesRange = 1...1000
    static let expiresInSecondsRange: ClosedRange<Int64> = 60...2_592_000
    static let maxDomains = 256
    /// Maximum size of the request body.
    static let maxBytes = 32_768
}

extension InviteRequest {
    private struct Body: Decodable {
        var site: String
        var nodes: Int?
        var expiresInSeconds: Int64?
        var domains: [String]?
        var addsNodes: Bool?
        var address: String?
    }

    /// Parses and validates the body of `POST /mesh/federation/invites`.
    init(json: [UInt8]) throws(APIError) {
        guard let body = JSONCoding.decode(Body.self, json) else {
            throw APIError(400, code: "invalid_json", "the body is not a JSON object with a \"site\"")
        }
        self.init(site: body.site)
        nodes = body.nodes ?? nodes
        expiresInSeconds = body.expiresInSeconds ?? expiresInSeconds
        domains = body.domains.map { $0.map { $0.lowercased() } }
        addsNodes = body.addsNodes ?? false
        address = body.address
        guard Self.nodesRange.contains(nodes) else {
            throw .invalidParameter(
                "nodes", "nodes must be from \(Self.nodesRange.lowerBound) to \(Self.nodesRange.upperBound)")
        }
        guard Self.expiresInSecondsRange.contains(expiresInSeconds) else {
            throw .invalidParameter("expiresInSeconds", "an invitation must last 1 minute to 30 days")
        }
        guard (domains ?? []).count <= Self.maxDomains else {
            throw .invalidParameter("domains", "at most \(Self.maxDomains) domains")
        }
    }
}
