/// A site's policy for its users' data and for the data that its models accept. The entry site and the serving site each enforce their own.
/// Anything unknown is denied.
public struct DataPolicy: Sendable, Hashable {
    /// Where the data of some users may go.
    public struct Residency: Sendable, Hashable {
        /// The users that this applies to. An empty rule applies to everyone.
        public var users: AccessRule
        public var sites: [String]

        public init(users: AccessRule, sites: [String]) {
            self.users = users
            self.sites = sites
        }
    }

    /// A class applied to all data of certain users, regardless of what they declare.
    public struct Assumed: Sendable, Hashable {
        public var users: AccessRule
        public var dataClass: String

        public init(users: AccessRule, dataClass: String) {
            self.users = users
            self.dataClass = dataClass
        }
    }

    public var classes: [DataClass]
    public var residency: [Residency]
    public var assumed: [Assumed]

    /// Maximum rules of each kind per site.
    public static let maxRules = 64

    public init(classes: [DataClass] = [], residency: [Residency] = [], assumed: [Assumed] = []) {
        self.classes = classes
        self.residency = residency
        self.assumed = assumed
    }

    public static let none = DataPolicy()

    public subscript(name: String) -> DataClass? { classes.first { $0.name == name } }

    /// The restrictions on where a request's data may go.
    ///
    /// - Parameters:
    ///   - requested: the classes that the request declares. They can only add restrictions.
    ///   - user: nil for an unknown user, to whom every rule applies.
    /// - Throws: if a class is not known here.
    public func demands(
        of user: UserIdentity?, requested: [String], nowSeconds: UInt64
    ) throws(UnknownDataClass) -> DataRestrictions {
        if self == .none, requested.isEmpty { return .none }
        func applies(_ rule: AccessRule) -> Bool {
            guard let user else { return true }
            return rule.isEmpty || rule.refusal(of: user.asClaimed, rule: "", nowSeconds: nowSeconds) == nil
        }
        var restrictions = DataRestrictions.none
        for name in requested + assumed.filter({ applies($0.users) }).map(\.dataClass)
        where !restrictions.classes.contains(name) {
            guard let known = self[name] else { throw UnknownDataClass(name: name, known: classes.map(\.name)) }
            restrictions.add(known)
        }
        for rule in residency where applies(rule.users) { restrictions.restrictSites(at: rule.sites) }
        return restrictions
    }

    /// The restrictions that a serving site applies to its own model for classes reported by another node. No model here accepts an unknown
    /// class.
    public func demands(forwarded classes: [String]) -> DataRestrictions {
        var restrictions = DataRestrictions.none
        for name in classes { restrictions.add(self[name] ?? DataClass(name: name, paths: [])) }
        return restrictions
    }
}

/// A request declared a data class that this node does not know.
public struct UnknownDataClass: Error, Sendable, Hashable, CustomStringConvertible {
    public var name: String
    public var known: [String]

    public init(name: String, known: [String]) {
        self.name = name
        self.known = known
    }

    public var description: String {
        known.isEmpty
            ? "this node has no data classes configured, so it cannot enforce the data class \(name)"
            : "the data class \(name) is unknown; known classes: \(known.sorted().joined(separator: ", "))"
    }
}

/// A path that a request's data can take to reach a model.
public enum DataPath: String, Codable, Sendable, CaseIterable, Comparable {
    /// To a server of the site, reached by the site's own network.
    case onSite
    /// Through Globus Compute's service.
    case globusCloud
    /// To another site.
    case peer

    /// A description for user-facing messages.
    public var phrase: String {
        switch self {
        case .onSite: "stays on its site's network"
        case .globusCloud: "goes through the Globus Compute service"
        case .peer: "goes to another site"
        }
    }

    public static func < (a: DataPath, b: DataPath) -> Bool { a.rawValue < b.rawValue }

    /// The default path for a kind of backend, used if its site declares none; nil for an unknown kind. A FIRST gateway runs its requests through
    /// Globus Compute.
    public init?(backend kind: String) {
        switch kind {
        case "openai", "simulated", "job": self = .onSite
        case "globusCompute", "first": self = .globusCloud
        default: return nil
        }
    }
}

extension Set<DataPath> {
    /// The sorted names, as they appear in rules and responses.
    public var names: [String] { sorted().map(\.rawValue) }
}

/// A label of data, such as `phi` or `export-controlled`, and where such data may go.
public struct DataClass: Sendable, Hashable {
    public var name: String
    /// The paths that data of this class may take. Every leg of a request must use one of them.
    public var paths: Set<DataPath>
    /// A description that helps users choose a class.
    public var description: String?
    /// Whether another node may get such data before it has accepted the request, and keep it in memory for some minutes.
    public var isCacheable = false

    /// Maximum classes per site, classes per request, and bytes of a name.
    public static let allowed = 64
    public static let perRequest = 8
    public static let maxNameBytes = 63

    public init(name: String, paths: Set<DataPath>, description: String? = nil) {
        self.name = name
        self.paths = paths
        self.description = description
    }
}

/// The restrictions that a request's data places on where the request may run.
public struct DataRestrictions: Sendable, Hashable {
    /// The data's classes. A model must accept all of them.
    public private(set) var classes: [String] = []
    /// The paths allowed by all of the classes; nil allows any.
    public private(set) var paths: Set<DataPath>?
    /// Sites where this user's data may go; nil: any.
    public private(set) var sites: Set<String>?
    /// Whether all of the classes are.
    public private(set) var isCacheable = true
    /// Whether the server would fetch a URL. It does that from inside its site, so other sites must have agreed.
    public var hasURLs = false

    public static let none = DataRestrictions()

    public init() {}

    public var isEmpty: Bool { classes.isEmpty && sites == nil && !hasURLs }

    /// Whether a server may pass the data on to somebody else's service.
    public var mayBePassedOn: Bool { sites == nil && paths?.contains(.peer) != false }

    mutating func add(_ dataClass: DataClass) {
        classes.append(dataClass.name)
        isCacheable = isCacheable && dataClass.isCacheable
        paths = paths?.intersection(dataClass.paths) ?? dataClass.paths
    }

    public mutating func restrictSites(at allowed: [String]) {
        sites = sites?.intersection(allowed) ?? Set(allowed)
    }

    /// Why a variant may not receive the data; nil if it may.
    ///
    /// - Parameters:
    ///   - site: the variant's site.
    ///   - isAway: whether the data must leave its own site to reach the variant.
    public func refusal(by variant: Variant, at site: String, isRemote: Bool) -> DataRefusal? {
        if let sites {
            guard sites.contains(site) else { return .residency(sites.sorted()) }
            guard let path = variant.path, path != .peer else { return .passedOn }
        }
        if hasURLs, isRemote, !variant.fetchesForGuests { return .notFetched }
        guard let paths else { return nil }
        if let missing = classes.first(where: { !variant.dataClasses.contains($0) }) { return .classNotAccepted(missing) }
        guard let path = variant.path else { return .pathUnknown(classes) }
        if !paths.contains(path) { return .path(path, classes) }
        return isRemote && !paths.contains(.peer) ? .path(.peer, classes) : nil
    }
}

/// Why data may not go to a model.
public enum DataRefusal: Error, Sendable, Hashable, CustomStringConvertible {
    /// The entry site restricts the user's data to these sites.
    case residency([String])
    /// The user's data is restricted to certain sites, and the model is not known to run at the site that offers it.
    case passedOn
    /// The request has a URL, and comes from another site.
    case notFetched
    /// The model does not accept this data class.
    case classNotAccepted(String)
    /// These data classes do not allow this path.
    case path(DataPath, [String])
    /// The data path to the model is not declared.
    case pathUnknown([String])

    public var description: String {
        switch self {
        case .residency(let sites):
            sites.isEmpty
                ? "this site does not allow this user's data at any site"
                : "this site allows this user's data at \(sites.joined(separator: ", ")) only"
        case .passedOn: "the model may run outside that site, as at a hosted service, and this user's data may not go there"
        case .notFetched: "it fetches no URLs for other sites' users (fetchForGuests); send the content as a data: URL"
        case .classNotAccepted(let name): "the model does not accept data of the class \(name) there"
        case .path(let path, let classes):
            "a request there \(path.phrase), which the data class \(classes.joined(separator: ", ")) does not allow"
        case .pathUnknown(let classes):
            "its site does not declare the data path, which the data class \(classes.joined(separator: ", ")) demands"
        }
    }
}
