import Configuration
import Transport

/// The headers that a node adds to each request to a server or gateway.
package struct HeaderSettings: Equatable, Sendable {
    package static let maxFields = 16
    package static let maxValueBytes = 1024
    private static let maxNameBytes = 64
    /// Headers that frame a message, or that the node writes itself.
    private static let reserved: Set<String> = [
        "host", "connection", "keep-alive", "transfer-encoding", "te", "trailer", "upgrade", "expect", "accept",
        "accept-encoding", "authorization", "traceparent", "x-request-id", "x-first-user-id",
    ]
    private static let reservedPrefixes = ["content-", "proxy-", "meshnode-"]

    package var fields: [String: String] = [:]
    /// The header that carries the bare key, in place of `Authorization`.
    package var keyHeader: String?

    package init() {}

    /// Why a header cannot have this name; nil if it can.
    package static func problem(withName name: String) -> String? {
        let isToken = name.utf8.allSatisfy { Names.isLetter($0) || Names.isDigit($0) || "-_.".utf8.contains($0) }
        guard isToken, (1...maxNameBytes).contains(name.utf8.count) else {
            return "is no header's name; allowed: 1 to \(maxNameBytes) letters, digits, -, _ and ."
        }
        let folded = name.lowercased()
        let isReserved = reserved.contains(folded) || reservedPrefixes.contains(where: folded.hasPrefix)
        return isReserved ? "is a header that only the node may set; allowed: another name" : nil
    }

    package static func isValue(_ text: String) -> Bool {
        (1...maxValueBytes).contains(text.utf8.count) && text.utf8.allSatisfy { (0x20..<0x7F).contains($0) }
    }

    /// Declares the fields, which are part of the backend's own object.
    mutating func visit(_ table: SettingsTable) {
        table.text("keyHeader", &keyHeader) {
            $0.string(
                length: 1...Self.maxNameBytes, allowed: "the name of a header such as api-key, and none that the node sets"
            ) {
                Self.problem(withName: $0) == nil
            }
        }
        var seen = Set([keyHeader?.lowercased()].compactMap(\.self))
        table.written(if: !fields.isEmpty).object("headers") { table in
            let names = table.keys(fields.keys.sorted(), atMost: Self.maxFields, "headers") { name in
                seen.insert(name.lowercased()).inserted
                    ? Self.problem(withName: name) : "is set twice; allowed: once, here or as keyHeader"
            }
            for name in names {
                table.text(name, &fields[name, default: ""]) {
                    $0.string(length: 1...Self.maxValueBytes, allowed: "a header's value in ASCII", where: Self.isValue)
                }
            }
        }
    }

    /// Nil if there is nothing to add.
    ///
    /// - Parameter isHosted: the firewalls of such services may reject a request without `User-Agent`.
    package func fixed(isHosted: Bool) -> FixedHeaders? {
        var all = fields
        if isHosted, !all.keys.contains(where: { $0.lowercased() == "user-agent" }) { all["User-Agent"] = "meshnode" }
        return all.isEmpty && keyHeader == nil ? nil : FixedHeaders(all, keyHeader: keyHeader)
    }
}

/// Equal settings have equal descriptions, which a dictionary does not promise.
extension HeaderSettings: CustomStringConvertible {
    package var description: String { "\(keyHeader ?? "") \(fields.map { "\($0.key): \($0.value)" }.sorted())" }
}
