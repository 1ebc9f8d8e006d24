import Base

/// A file that a request carries in base64.
package enum EmbeddedFile {
    private static let textTypes: Set<String> = [
        "application/json", "application/xml", "application/yaml", "application/x-yaml", "application/toml",
        "application/csv",
        "application/javascript", "application/sql",
    ]

    /// The file's text; nil if its media type is not textual or it is not UTF-8.
    static func text(mediaType: some StringProtocol, base64: some StringProtocol) -> String? {
        let type = mediaType.split(separator: ";").first.map { $0.lowercased() } ?? ""
        guard type.hasPrefix("text/") || textTypes.contains(type), let data = Base64.decode(String(base64)) else {
            return nil
        }
        return String(validating: data, as: UTF8.self)
    }

    /// The text in a `data:` URL.
    static func text(url: String) -> String? {
        parts(url: url).flatMap { text(mediaType: $0.mediaType, base64: $0.base64) }
    }

    /// The parts of a `data:` URL (RFC 2397); nil unless it is one, in base64. The media type has no parameters.
    package static func parts(url: String) -> (mediaType: String, base64: Substring)? {
        guard url.hasPrefix("data:"), let comma = url.firstIndex(of: ",") else { return nil }
        let type = url[url.index(url.startIndex, offsetBy: 5)..<comma]
        guard type.hasSuffix(";base64") else { return nil }
        return (String(type.prefix { $0 != ";" }), url[url.index(after: comma)...])
    }
}
