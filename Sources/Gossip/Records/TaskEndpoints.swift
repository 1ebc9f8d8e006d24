/// The routes of a model that is no language model, such as one that segments images. `POST /v1/tasks` reaches them.
public struct TaskEndpoints: Codable, Sendable, Equatable {
    public static let maxCount = 32
    public static let maxNameBytes = 128
    /// What `isValid` allows, for messages.
    public static let allowedNames = "a path below /v1/ such as segment (letters, digits, - and _, with . and / inside)"

    /// The paths below the server's `/v1/`.
    public var names: [String]
    /// Whether requests name files of the model's site, so that no other site can stand in for it.
    public var isTiedToSite: Bool

    public init(names: [String], isTiedToSite: Bool = false) {
        self.names = names
        self.isTiedToSite = isTiedToSite
    }

    /// Whether a name means the same path to every server: it has no dot segment, query, fragment or escape.
    public static func isValid(_ name: String) -> Bool {
        guard name.utf8.count <= maxNameBytes else { return false }
        return name.utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false).allSatisfy { segment in
            guard let first = segment.first, let last = segment.last, isPlain(first), isPlain(last) else { return false }
            return segment.allSatisfy { isPlain($0) || $0 == UInt8(ascii: ".") }
        }
    }

    private static func isPlain(_ byte: UInt8) -> Bool {
        switch Unicode.Scalar(byte) {
        case "a"..."z", "A"..."Z", "0"..."9", "-", "_": true
        default: false
        }
    }

    /// Decodes a peer's endpoints, and drops those that this version would not allow.
    public init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: CodingKeys.self)
        names = Array(try container.decode([String].self, forKey: .names).filter(Self.isValid).prefix(Self.maxCount))
        isTiedToSite = try container.decodeIfPresent(Bool.self, forKey: .isTiedToSite) ?? false
    }

    private enum CodingKeys: String, CodingKey {
        case names
        case isTiedToSite = "tied"
    }
}
