import Base
import CLinux
import FoundationEssentials
import Gossip
import OperatingSystem
import Trust

/// A user's query about a stored object, as forwarded to the storing node. Its response, including the status, goes to the client unchanged.
package struct StoredObjectQuery: Codable, Sendable {
    package enum Verb: String, Codable, Sendable {
        case read, delete
        /// Lists a response's input items.
        case inputItems
        /// Fetches the conversation that a follow-up to the response starts from.
        case context
        /// Fetches items of responses. The arguments are their IDs, each with the proof for its response.
        case items
        /// Bytes of a file, from `from` up to `to`.
        case content
        /// Cancels a batch or a background response.
        case cancel
        /// Rows of a batch's table with their answers, beginning at `from`.
        case table
        /// For site batches: starts one with this ID, or lists the user's.
        case begin, list
    }

    package var verb: Verb
    package var id: String
    /// The client's query parameters.
    package var arguments: [String: String] = [:]
    /// The `OwnershipProof` of a static token's holder, in hexadecimal.
    package var proof: String?

    /// The mesh path for these queries.
    package static let path: StaticString = "/meshnode/v1/kept"
    /// Maximum size of an encoded query.
    package static let maxBytes = 16_384

    package func encode() -> [UInt8] { JSONCoding.encode(self) ?? [] }

    package static func decode(_ bytes: [UInt8]) -> StoredObjectQuery? {
        JSONCoding.decode(StoredObjectQuery.self, bytes)
    }
}

/// The kinds of object that nodes store for users. The raw value is the ID prefix.
package enum StoredObjectKind: String, Sendable, CaseIterable {
    case response = "resp_"
    case file = "file-"
    case batch = "batch_"
    /// A FIRST-style batch on a site's own files.
    case siteBatch = "sitebatch_"

    /// Whether `meshnode batch import` can move such objects to another node of their site. They keep their IDs.
    var isMovable: Bool { self == .file || self == .batch }
}

/// The ID of an object that a node stores for a user: `resp_SITE_NODE_…`. It names the storing node, so that any node can query it. Site and node
/// names never contain an underscore.
package struct StoredObjectID: Sendable, Equatable, CustomStringConvertible {
    package let kind: StoredObjectKind
    package let storingNode: NodeID
    /// 32 hexadecimal digits: the creation time in milliseconds, then 84 random bits. One node's IDs therefore sort by creation time.
    private let digits: String

    /// What an ownership proof covers: this object or, for site batches, all of them on the node, so that they can be listed.
    var proofSubject: String { kind == .siteBatch ? "batches at \(storingNode)" : description }

    /// The ID as a version 4 UUID (RFC 9562 §5.4), for functions that require one.
    package var uuid: String {
        let digits = Array(digits)
        func part(_ range: Range<Int>) -> String { String(digits[range]) }
        return "\(part(0..<8))-\(part(8..<12))-4\(part(13..<16))-8\(part(17..<20))-\(part(20..<32))"
    }

    package var description: String { "\(kind.rawValue)\(storingNode.site)_\(storingNode.node)_\(digits)" }

    private static let timeDigits = 11

    /// When the ID was made, in seconds since 1970.
    package var createdAt: UInt64? { UInt64(digits.prefix(Self.timeDigits), radix: 16).map { $0 / 1000 } }

    /// Generates a new ID.
    package init(_ kind: StoredObjectKind, at storingNode: NodeID) {
        self.kind = kind
        self.storingNode = storingNode
        let time = String(mesh_realtime_ns() / 1_000_000, radix: 16)
        digits =
            String(repeating: "0", count: max(0, Self.timeDigits - time.utf8.count)) + time.suffix(Self.timeDigits)
            + Digest.hex(Random.bytes(11)).suffix(32 - Self.timeDigits)
    }

    /// The ID of another kind of object that belongs to this one.
    package init(_ kind: StoredObjectKind, of other: StoredObjectID) {
        self.kind = kind
        storingNode = other.storingNode
        digits = other.digits
    }

    /// - Returns: nil if the text is not a well-formed ID.
    package init?(_ text: String) {
        guard text.utf8.count <= 200, let kind = StoredObjectKind.allCases.first(where: { text.hasPrefix($0.rawValue) })
        else {
            return nil
        }
        let parts = text.dropFirst(kind.rawValue.count).split(separator: "_", omittingEmptySubsequences: false).map(
            String.init)
        guard parts.count == 3, Self.isLabel(parts[0]), Self.isLabel(parts[1]), parts[2].utf8.count == 32,
            Self.isLabel(parts[2])
        else { return nil }
        self.kind = kind
        storingNode = NodeID(site: parts[0], node: parts[1])
        digits = parts[2]
    }

    private static func isLabel(_ text: String) -> Bool {
        (1...63).contains(text.utf8.count)
            && text.utf8.allSatisfy {
                (UInt8(ascii: "a")...UInt8(ascii: "z")).contains($0) || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0)
                    || $0 == UInt8(ascii: "-")
            }
    }
}
