import API

/// `cors` of a configuration.
extension CrossOriginPolicy: ConfigurationSection {
    static var initial: Self { Self() }
    static let comment = "Pages that may call this node from a browser."

    mutating func visit(_ table: SettingsTable) {
        table.list("origins", &origins, atMost: 64) { origin in
            let text = origin.string(
                length: 1...256, allowed: "an origin such as https://chat.example.org, without a path, or *",
                where: { Self.origin($0) != nil })
            return Self.origin(text) ?? ""
        }
    }

    /// An origin as browsers write it (RFC 6454 §6.2): without the port that its scheme has anyway; nil: it is none. Applications that are no
    /// pages have schemes of their own, such as `app://obsidian.md`.
    private static func origin(_ text: String) -> String? {
        if text == "*" { return text }
        let text = text.lowercased()
        if let address = WebAddress(text) {
            guard address.path.isEmpty || address.path == "/" else { return nil }
            let host = address.host.contains(":") ? "[\(address.host)]" : address.host
            let hasOwnPort = address.port == (address.scheme == "https" ? 443 : 80)
            return "\(address.scheme)://\(host)\(hasOwnPort ? "" : ":\(address.port)")"
        }
        let parts = text.split(separator: "://", omittingEmptySubsequences: false)
        guard parts.count == 2, !["http", "https", ""].contains(parts[0]), !parts[1].isEmpty,
            (parts[0] + parts[1]).utf8.allSatisfy({
                (97...122).contains($0) || (48...57).contains($0) || "-.+_:".utf8.contains($0)
            })
        else { return nil }
        return text
    }
}
