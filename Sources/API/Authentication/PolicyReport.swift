import APITypes
import Base
import Gossip
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

/// Where policy allows one user's requests for one model to run, and why not elsewhere, regardless of the sites' current state.
package struct PolicyReport {
    private let model: String
    private let needs: RequestNeeds
    private let verdicts: [PolicyVerdict]
    private let dataPolicy: DataPolicy

    /// - Parameters:
    ///   - needs: includes the user and their data's requirements.
    ///   - entryRefusal: the refusal by the entry node's own rules, if any.
    ///   - known: the entry node's data policy.
    package init(
        model: String, candidates: [Candidate], needs: RequestNeeds, choice: Choice = Choice(), entryRefusal: AccessRefusal?,
        known: DataPolicy
    ) {
        self.model = model
        self.needs = needs
        dataPolicy = known
        verdicts = candidates.map { PolicyVerdict(of: $0, needs, choice, entryRefusal: entryRefusal) }
    }

    /// The response to `GET /v1/policy`.
    package var json: String {
        JSONWriter.object { root in
            root.field("model", model)
            root.field("user", needs.user?.identity.username)
            root.field("allowed", verdicts.contains(where: \.isAllowed))
            root.field("dataClasses", needs.data.classes)
            root.field("paths", orNull: needs.data.paths?.names)
            root.field("residency", orNull: needs.data.sites?.sorted())
            root.field("knownDataClasses", dataPolicy.classes.map(\.name).sorted())
            root.array("sites") { list in for verdict in verdicts { verdict.write(to: &list) } }
        }
    }
}

/// The policy decision for one candidate that could run a request.
struct PolicyVerdict {
    let candidate: Candidate
    let refusal: String?

    var isAllowed: Bool { refusal == nil }

    /// - Parameter entryRefusal: the refusal by this node's own entry rules, if any.
    init(of candidate: Candidate, _ needs: RequestNeeds, _ choice: Choice, entryRefusal: AccessRefusal?) {
        self.candidate = candidate
        if let entryRefusal {
            refusal = entryRefusal.description
        } else {
            refusal = choice.policyExclusion(of: candidate, for: needs)?.description
        }
    }

    /// A human-readable explanation.
    var reason: String {
        if let refusal { return refusal }
        let path = candidate.variant.path?.phrase ?? "takes a path that its site does not disclose"
        return "a request there \(path)" + (candidate.isRemote ? ", through the mesh" : "")
    }

    func write(to list: inout JSONWriter) {
        list.object {
            $0.field("site", candidate.node.siteName)
            $0.field("node", candidate.node.node)
            $0.field("allowed", isAllowed)
            $0.field("reason", reason)
            $0.field("state", candidate.state.rawValue)
            $0.field("path", candidate.variant.path?.rawValue)
            $0.field("viaPeer", candidate.isRemote)
            $0.field("dataClasses", candidate.variant.dataClasses)
            $0.field("highAssurance", candidate.variant.highAssurance)
            $0.field("api", candidate.api)
        }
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
