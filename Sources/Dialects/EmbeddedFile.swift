import FoundationEssentials

/// A file that a request carries in base64.
enum EmbeddedFile {
    private static let textTypes: Set<String> = [
        "application/json", "application/xml", "application/yaml", "application/x-yaml", "application/toml",
        "application/csv",
        "application/javascript", "application/sql",
    ]

    /// The file's text; nil if its media type is not textual or it is not UTF-8.
    static func text(mediaType: some StringProtocol, base64: some StringProtocol) -> String? {
        let type = mediaType.split(separator: ";").first.map { $0.lowercased() } ?? ""
        guard type.hasPrefix("text/") || textTypes.contains(type), let data = Data(base64Encoded: String(base64)) else {
            return nil
        }
        return String(validating: data, as: UTF8.self)
    }

    /// The text in a `data:` URL (RFC 2397).
    static func text(url: String) -> String? {
        guard url.hasPrefix("data:"), let comma = url.firstIndex(of: ",") else { return nil }
        let type = url[url.index(url.startIndex, offsetBy: 5)..<comma]
        guard type.hasSuffix(";base64") else { return nil }
        return text(mediaType: type, base64: url[url.index(after: comma)...])
    }
}
