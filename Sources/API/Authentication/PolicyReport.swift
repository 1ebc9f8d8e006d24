import APITypes
import Base
import Gossip
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

/// Where policy allows one user's requests for one model to run, and why not elsewhere, regardless of the sites' current state.
package struct PolicyReport: Codable {
    /// The decision for one candidate.
    package struct Site: Codable {
        package var site: String
        package var node: String
        package var allowed: Bool
        package var reason: String
        @OneOf<ModelState> var state: String
        @OneOfOrNull<DataPath> package var path: String?
        var viaPeer: Bool
        package var dataClasses: [String]
        package var highAssurance: Bool
        var api: String?
    }

    package var model: String
    package var user: String?
    package var allowed: Bool
    package var dataClasses: [String]
    var paths: [String]?
    package var residency: [String]?
    var knownDataClasses: [String]
    package var sites: [Site]

    /// - Parameters:
    ///   - needs: includes the user and their data's requirements.
    ///   - entryRefusal: the refusal by the entry node's own rules, if any.
    ///   - known: the entry node's data policy.
    package init(
        model: String, candidates: [Candidate], needs: RequestNeeds, choice: Choice = Choice(), entryRefusal: AccessRefusal?,
        known: DataPolicy
    ) {
        self.model = model
        user = needs.user?.identity.username
        sites = candidates.map {
            Site($0, refusal: entryRefusal?.description ?? choice.policyExclusion(of: $0, for: needs)?.description)
        }
        allowed = sites.contains(where: \.allowed)
        dataClasses = needs.data.classes
        paths = needs.data.paths?.names
        residency = needs.data.sites?.sorted()
        knownDataClasses = known.classes.map(\.name).sorted()
    }
}

extension PolicyReport.Site {
    fileprivate init(_ candidate: Candidate, refusal: String?) {
        let variant = candidate.variant
        let path = variant.path?.phrase ?? "takes a path that its site does not disclose"
        let reason = refusal ?? "a request there \(path)" + (candidate.isRemote ? ", through the mesh" : "")
        self.init(
            site: candidate.node.siteName, node: candidate.node.node, allowed: refusal == nil, reason: reason,
            state: candidate.state.rawValue, path: variant.path?.rawValue, viaPeer: candidate.isRemote,
            dataClasses: variant.dataClasses, highAssurance: variant.highAssurance, api: candidate.api)
    }
}

/// A hypothetical user described in query parameters: `as=alice@anl.gov&group=UUID`.
package struct DescribedUser {
    package let identity: UserIdentity

    /// Maximum number of groups, and of policies.
    static let maxListItems = 64

    /// Reads `as` and the optional `domain`, `identityProvider`, `group` and `policy`; the last two are repeatable.
    ///
    /// - Parameter parameter: the name to read instead of `as`.
    /// - Throws: 400 if it is missing.
    package init(_ exchange: HTTPExchange, by parameter: String = "as") throws(APIError) {
        guard let name = exchange.query(parameter), !name.isEmpty, name.utf8.count <= IdentityLimits.textBytes else {
            throw APIError(
                400, code: "missing_parameter", parameter: parameter,
                "specify the user: \(parameter)=alice@anl.gov, or \(parameter)=static:NAME for a static token")
        }
        func list(_ key: String) -> [String] { exchange.queries(key, atMost: Self.maxListItems).compactMap { $0 } }
        identity = UserIdentity(
            described: name, domain: exchange.query("domain"), identityProvider: exchange.query("identityProvider"),
            groups: list("group"), policies: list("policy"), nowSeconds: wallSeconds())
    }
}

extension NodeAPI {
    /// The label from the repeatable `data_class` or `class` parameters, or else from the request header.
    package func label(requestedBy exchange: HTTPExchange) throws(APIError) -> DataLabel {
        let limit = DataClass.perRequest + 1
        let values = exchange.queries("data_class", atMost: limit) + exchange.queries("class", atMost: limit)
        guard !values.isEmpty else { return DataLabel(classes: try RequestConditions.dataClasses(of: exchange.request)) }
        let names = values.flatMap { dataClassNames($0 ?? "") }
        return DataLabel(classes: try RequestConditions.checked(dataClasses: names, from: "data_class"))
    }
}
