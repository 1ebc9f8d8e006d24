/// The query of a service's address, which every request there carries. It may hold a key, so it is never shown.
public struct SecretQuery: Hashable, Sendable {
    /// Without its question mark.
    public let text: String

    /// Separates an address from its query. One that is empty or malformed stays in the address.
    public static func split(_ url: String) -> (address: String, query: SecretQuery?) {
        guard let mark = url.firstIndex(of: "?") else { return (url, nil) }
        let text = url[mark...].dropFirst()
        let isValid = !text.isEmpty && text.utf8.allSatisfy { (0x21...0x7E).contains($0) && !"\"#<>\\".utf8.contains($0) }
        return isValid ? (String(url[..<mark]), SecretQuery(text: String(text))) : (url, nil)
    }

    /// An address or a path with this query. It may have one of its own.
    public func appended(to target: String) -> String { target + (target.contains("?") ? "&" : "?") + text }

    /// Whether it has more than the version of an API.
    public var mayHoldKey: Bool { !text.split(separator: "&").allSatisfy { $0.hasPrefix("api-version=") } }

    /// A server's error without the query's values.
    public func hidingValues(in error: [UInt8]) -> [UInt8] {
        let values = text.split(separator: "&").compactMap { $0.split(separator: "=", maxSplits: 1).last }
        return values.flatMap { [String($0), decodePercent($0.utf8) ?? String($0)] }.reduce(error) { $0.hiding(key: $1) }
    }
}

extension String {
    /// The text without the query of a URL that it ends with.
    package var hidingQuery: String {
        guard let scheme = firstRange(of: "://"), let mark = self[scheme.upperBound...].firstIndex(of: "?") else {
            return self
        }
        return self[...mark] + "[query]"
    }
}
