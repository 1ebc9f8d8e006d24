/// A named group of users, defined by a site, to which requests are charged.
public struct Project: Sendable, Hashable {
    public var name: String
    /// The rule that defines the members.
    public var members: AccessRule
    /// Whether a member's request that names no project is charged to this one. The first matching default wins.
    public var isDefault: Bool

    /// Maximum projects per site, and bytes of a name.
    public static let allowed = 256
    public static let nameBytesAllowed = 64

    public init(name: String, members: AccessRule, isDefault: Bool = false) {
        self.name = name
        self.members = members
        self.isDefault = isDefault
    }

    /// Whether a string is a valid project name: letters and digits, with `-_.` allowed in the middle. Names appear unescaped in headers, logs
    /// and messages.
    public static func isName(_ text: String) -> Bool {
        let bytes = text.utf8
        func isLetterOrDigit(_ byte: UInt8) -> Bool {
            (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(byte | 0x20)
                || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte)
        }
        guard (1...nameBytesAllowed).contains(bytes.count), let first = bytes.first, let last = bytes.last else {
            return false
        }
        return isLetterOrDigit(first) && isLetterOrDigit(last)
            && bytes.allSatisfy { isLetterOrDigit($0) || "-_.".utf8.contains($0) }
    }
}
