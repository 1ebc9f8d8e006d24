import APITypes
import Gossip
import LocalModels
import Selection

/// The part of a request's record that many requests have in common: who asked for what, where it ran and how it ended.
public struct RequestLabels: Sendable {
    /// The user's readable name, and the identity provider's subject ID.
    public var user: String
    public var subject: String
    /// ID of the request's API key, or nil for another kind of token or another node's user.
    public var key: String?
    /// The project that the request is charged to, if any.
    public var project: String?
    /// The model's id in the catalog.
    public var model: String
    /// `revision=…; dtype=…`, as in the `X-Mesh-Variant` response header. Empty if nothing ran the request.
    public var variant: String
    /// The node that received the request from the client.
    public var entry: NodeID
    /// The node that ran the request, if any.
    public var server: NodeID?
    /// The HTTP status that the client received.
    public var status: Int
    /// The nodes that produced the earlier parts of the response, in order.
    public var earlierServers: [NodeID] = []
    /// Execution details, or nil if the request did not run at this node.
    public var run: RequestRun?
    /// The site that failed the request before any response, or nil if no site is at fault.
    public var failedSite: String?
    public var route: InferenceRoute
    public var outcome: RequestRecord.Outcome
    /// Whether another site continued the response. That site's record then counts as the request.
    public var wasContinued = false
    /// Whether this part continued another site's response. Its input is not charged to the user, because the first part counts the prompt.
    public var isContinuation = false
    /// Whether the request ran directly at the endpoint of a site whose nodes were down. None of those nodes has a record of it.
    public var isDirect = false

    public init(
        user: String, subject: String, key: String? = nil, project: String? = nil, model: String, variant: String = "",
        route: InferenceRoute, entry: NodeID, server: NodeID?, outcome: RequestRecord.Outcome, status: Int
    ) {
        self.user = user
        self.subject = subject
        self.key = key
        self.project = project
        self.model = model
        self.variant = variant
        self.route = route
        self.entry = entry
        self.server = server
        self.outcome = outcome
        self.status = status
    }

    /// Whether the user got an error or a broken response.
    public var hasFailed: Bool { outcome == .failed || outcome == .interrupted }

    /// Whether the request was rejected for what it asks. A timeout (408) or a site's limit (429) is not the client's mistake.
    public var isClientError: Bool { outcome == .failed && (400..<500).contains(status) && status != 408 && status != 429 }
}

/// Labels that records refer to. They are freed with the last record, so peers cannot fill a table with names.
public final class SharedLabels: Sendable {
    public let values: RequestLabels

    public init(_ values: RequestLabels) { self.values = values }

    /// Compares field by field, since `==` would first copy both sides.
    @inline(__always)
    fileprivate func equal(_ other: borrowing RequestLabels) -> Bool {
        values.user == other.user && values.model == other.model && values.status == other.status
            && values.route == other.route
            && values.outcome == other.outcome && values.wasContinued == other.wasContinued
            && values.isContinuation == other.isContinuation
            && values.isDirect == other.isDirect && values.subject == other.subject && values.key == other.key
            && values.project == other.project
            && values.variant == other.variant && values.entry == other.entry && values.server == other.server
            && values.run == other.run
            && values.failedSite == other.failedSite && values.earlierServers == other.earlierServers
    }
}

/// A worker's recently used labels. The table has a fixed size, and newer entries overwrite older ones.
package final class LabelCache {
    private static let count = 4096
    private var cells = ContiguousArray<SharedLabels?>(repeating: nil, count: count)

    package init() {}

    /// Allocates only if the labels are not in the table.
    ///
    /// - Parameter labels: not changed; `inout` keeps the compiler from copying them.
    @inline(never)
    package func shared(_ labels: inout RequestLabels) -> SharedLabels {
        let nodes = labels.entry.digest &+ (labels.server?.digest ?? 0) &* 3 &+ Int(labels.route.rawValue)
        let hash = AffinityKey.hash(labels.model, AffinityKey.hash(labels.user, UInt64(truncatingIfNeeded: nodes)))
        // Two neighbouring cells, since a user's responses end in more than one way.
        let index = Int(hash % UInt64(Self.count)) & ~1
        if let known = cells[index], known.equal(labels) { return known }
        cells.swapAt(index, index + 1)
        if let known = cells[index], known.equal(labels) { return known }
        let shared = SharedLabels(labels)
        cells[index] = shared
        return shared
    }
}

/// What a reader of records derives from their labels, computed once for all records that share them. Use one for a group of records, which
/// keeps the labels alive.
public struct LabelMemo<Value> {
    /// Neighbouring records mostly have the same labels.
    @usableFromInline var last: (labels: ObjectIdentifier, value: Value)?
    @usableFromInline var earlier: [ObjectIdentifier: Value] = [:]

    @inlinable
    public init() {}

    @inlinable
    public mutating func value(for labels: SharedLabels, _ derive: (borrowing RequestLabels) -> Value) -> Value {
        let identity = ObjectIdentifier(labels)
        if let last {
            if last.labels == identity { return last.value }
            earlier.updateValue(last.value, forKey: last.labels)
        }
        let value = earlier[identity] ?? derive(labels.values)
        last = (identity, value)
        return value
    }
}
