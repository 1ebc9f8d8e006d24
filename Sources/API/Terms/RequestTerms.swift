import APITypes
import Gossip
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

/// Who asks, and under which conditions. Every way into the node makes this once, and `NodeAPI.needs(under:)` checks it.
///
/// Terms can only be narrowed. Blocks, quotas and memberships are no part of them: they are looked up whenever work runs.
package struct RequestTerms: Sendable {
    /// The user, the end user for whom they ask, and the API key with its limits.
    package let caller: Caller
    package private(set) var conditions: RequestConditions

    package init(_ caller: Caller, _ conditions: RequestConditions) {
        self.caller = caller
        self.conditions = conditions
    }

    /// Adds the conditions of the work that this is derived from.
    ///
    /// - Throws: 400 if nothing can meet both.
    package mutating func narrow(by earlier: RequestConditions) throws(APIError) {
        conditions = try conditions.combined(with: earlier)
    }

    /// Adds the label of stored data that the work uses.
    package mutating func narrow(by label: DataLabel) { conditions.label = conditions.label.combined(with: label) }

    /// Confines the work to one site.
    ///
    /// - Parameter reason: begins the error, as in "the URL names the site alpha".
    /// - Throws: 400 if `Mesh-Site` does not allow that site.
    package mutating func tie(to site: String, because reason: String) throws(APIError) {
        guard conditions.sites?.contains(site) ?? true else {
            throw APIError(400, code: "contradictory_sites", "\(reason), which Mesh-Site does not allow")
        }
        conditions.sites = [site]
    }
}

/// What a request demands of the place that runs it, and whose usage it is.
package struct RequestConditions: Sendable, Equatable {
    /// From `OpenAI-Project`. Without it, the key's project or the user's default applies.
    package var project: String?
    /// From `Mesh-Data-Class`, and from the stored data that the request uses.
    package var label = DataLabel()
    /// From `Mesh-Site`; nil for any. Unlike the label, it binds only the work, and not the data that the work stores.
    package var sites: [String]?
    /// From `Mesh-Require`.
    package var revision: String?
    package var dtype: String?
    package var variantID: String?
    package var mayChangeVariant = false

    private static let maxSites = 64

    package init() {}

    /// Reads a request's headers.
    init(_ client: RequestBytes) throws(APIError) {
        if let text = client.text(.meshSite) { sites = try Self.sites(in: text) }
        if client.head.first(.meshRequire) != nil { try require(client.texts(.meshRequire).joined(separator: ",")) }
        if client.head.first(.meshDataClass) != nil { label.classes = try Self.dataClasses(of: client) }
        // The SDKs send an empty header if their environment variable is empty.
        if let text = client.text(.openAIProject), !text.isEmpty { project = text }
    }

    /// The labels of all `Mesh-Data-Class` headers.
    static func dataClasses(of client: RequestBytes) throws(APIError) -> [String] {
        guard client.head.first(.meshDataClass) != nil else { return [] }
        return try checked(dataClasses: client.texts(.meshDataClass).flatMap(dataClassNames), from: "Mesh-Data-Class")
    }

    /// Validates the number and length of a caller's data class labels.
    static func checked(dataClasses names: [String], from parameter: String) throws(APIError) -> [String] {
        guard (1...DataClass.perRequest).contains(names.count),
            names.allSatisfy({ $0.utf8.count <= DataClass.maxNameBytes })
        else {
            throw APIError(
                400, code: "invalid_data_class", parameter: parameter,
                "\(parameter) takes 1 to \(DataClass.perRequest) data classes separated by commas")
        }
        return names
    }

    private static func sites(in text: String) throws(APIError) -> [String] {
        let sites = text.split(separator: ",").map { String($0.trimmed) }
        guard (1...maxSites).contains(sites.count), sites.allSatisfy({ !$0.isEmpty }) else {
            throw APIError(
                400, code: "invalid_header", parameter: "Mesh-Site",
                "Mesh-Site must be a list of site names separated by commas")
        }
        return sites
    }

    private mutating func require(_ text: String) throws(APIError) {
        func isSeparator(_ character: Character) -> Bool { character == "," || character == ";" }
        // Reject an empty value too: a revision that a script left empty must not mean any revision.
        for part in text.split(omittingEmptySubsequences: !text.allSatisfy(isSeparator), whereSeparator: isSeparator) {
            let pair = part.split(separator: "=", maxSplits: 1).map { String($0.trimmed) }
            switch (pair.first, pair.count) {
            case ("revision", 2): revision = try Self.only(pair[1], after: revision)
            case ("dtype", 2): dtype = try Self.only(pair[1], after: dtype)
            case ("variant", 2) where pair[1] == "any": mayChangeVariant = true
            case ("variant", 2) where Weights.isID(pair[1]):
                variantID = try Self.only(pair[1].lowercased(), after: variantID)
            default:
                throw APIError(
                    400, code: "invalid_header", parameter: "Mesh-Require",
                    "Mesh-Require accepts revision=…, dtype=…, and variant=any or variant=ID with an ID from /v1/models, "
                        + "separated by commas or semicolons")
            }
        }
        // Beside an ID, as in `X-Mesh-Variant`, this only says that one site did not know.
        guard variantID != nil else { return }
        if revision == Weights.unknown { revision = nil }
        if dtype == Weights.unknown { dtype = nil }
    }

    private static func only(_ value: String, after earlier: String?) throws(APIError) -> String {
        guard let earlier, earlier != value else { return value }
        throw APIError(
            400, code: "invalid_header", parameter: "Mesh-Require",
            "Mesh-Require asks for both \(earlier.prefix(100)) and \(value.prefix(100)): keep one")
    }

    /// The conditions of work that must meet these and those of earlier work.
    fileprivate func combined(with earlier: RequestConditions) throws(APIError) -> RequestConditions {
        var both = RequestConditions()
        both.label = earlier.label.combined(with: label)
        both.sites = commonSites(sites, earlier.sites)
        guard both.sites?.isEmpty != true else {
            let allowed = (earlier.sites ?? []).joined(separator: ", ")
            throw APIError(
                400, code: "contradictory_sites", parameter: "Mesh-Site",
                "the earlier request allows only the sites \(allowed), and Mesh-Site names none of them: omit Mesh-Site")
        }
        both.project = try Self.common("project", project, earlier.project, header: "OpenAI-Project")
        both.revision = try Self.common("revision", revision, earlier.revision, header: "Mesh-Require")
        both.dtype = try Self.common("dtype", dtype, earlier.dtype, header: "Mesh-Require")
        both.variantID = try Self.common("variant", variantID, earlier.variantID, header: "Mesh-Require")
        both.mayChangeVariant = mayChangeVariant && earlier.mayChangeVariant
        return both
    }

    private static func common(_ name: String, _ value: String?, _ earlier: String?, header: String) throws(APIError)
        -> String?
    {
        guard let value, let earlier, value != earlier else { return value ?? earlier }
        throw APIError(
            400, code: "invalid_header", parameter: header,
            "the earlier request has the \(name) \(earlier.prefix(100)), not \(value.prefix(100)): omit \(header)")
    }
}

/// Conditions as header fields by name: the form in which all releases store them and send them to each other.
extension RequestConditions {
    package static let projectField = "OpenAI-Project"
    /// Holds `label.sites`. It is no header that a client can send.
    private static let residencyField = "Mesh-Residency"

    /// - Throws: 400 for an invalid value, which earlier releases stored unchecked.
    package init(fields: [String: String]) throws(APIError) {
        if let text = fields["Mesh-Site"] { sites = try Self.sites(in: text) }
        if let text = fields["Mesh-Require"] { try require(text) }
        label = Self.label(in: fields)
        if let text = fields[Self.projectField], !text.isEmpty { project = text }
    }

    package static func label(in fields: [String: String]) -> DataLabel {
        DataLabel(
            classes: fields["Mesh-Data-Class"].map(dataClassNames) ?? [],
            sites: fields[residencyField]?.split(separator: ",").map { String($0.trimmed) })
    }

    package var fields: [String: String] {
        let required = [
            revision.map { "revision=\($0)" }, dtype.map { "dtype=\($0)" }, variantID.map { "variant=\($0)" },
            mayChangeVariant ? "variant=any" : nil,
        ].compactMap(\.self)
        var fields: [String: String] = [:]
        fields[Self.projectField] = project
        fields["Mesh-Site"] = sites?.joined(separator: ", ")
        if !required.isEmpty { fields["Mesh-Require"] = required.joined(separator: ", ") }
        if !label.classes.isEmpty { fields["Mesh-Data-Class"] = label.classes.joined(separator: ", ") }
        fields[Self.residencyField] = label.sites?.joined(separator: ", ")
        return fields
    }
}
