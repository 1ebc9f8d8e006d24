import Base

/// A request that was submitted to a site's endpoint without the site's node.
public struct DirectUse: Codable, Sendable, Equatable {
    public var requestID: String
    public var user: String
    public var model: String
    /// Seconds since 1970.
    public var at: UInt64
}

extension DirectUse {
    /// Returns nil only if JSON encoding fails.
    public static func encode(_ uses: [DirectUse]) -> [UInt8]? { JSONCoding.encode(uses) }

    /// Returns nil unless the bytes are a list of at most `maxPerSite` uses whose strings have at most 512 bytes.
    public static func decode(_ bytes: [UInt8]) -> [DirectUse]? {
        guard let uses = JSONCoding.decode([DirectUse].self, bytes),
            uses.count <= DirectUses.maxPerSite,
            uses.allSatisfy({ [$0.requestID, $0.user, $0.model].allSatisfy { $0.utf8.count <= 512 } })
        else { return nil }
        return uses
    }
}

/// Direct uses to report to each site when its nodes are back. Keeps the latest thousand per site.
public final class DirectUses: Sendable {
    public static let maxPerSite = 1000
    private let pending = Locked<[String: [DirectUse]]>([:])
    private let onUse: @Sendable (DirectUse, String) -> Void

    /// - Parameter onUse: called with each use and its site, for this node's own log.
    public init(onUse: @escaping @Sendable (DirectUse, String) -> Void = { _, _ in }) { self.onUse = onUse }

    func record(_ use: DirectUse, of site: String) {
        pending.withLock { pending in
            pending[site, default: []].append(use)
            if let count = pending[site]?.count, count > Self.maxPerSite {
                pending[site]?.removeFirst(count - Self.maxPerSite)
            }
        }
        onUse(use, site)
    }

    /// The sites that have unreported uses.
    public var sites: [String] { pending.withLock { Array($0.keys) } }

    /// Removes and returns a site's unreported uses. Call `putBack` if they cannot be delivered.
    public func take(of site: String) -> [DirectUse] { pending.withLock { $0.removeValue(forKey: site) ?? [] } }

    public func putBack(_ uses: [DirectUse], of site: String) {
        guard !uses.isEmpty else { return }
        pending.withLock { $0[site] = Array((uses + ($0[site] ?? [])).suffix(Self.maxPerSite)) }
    }
}
