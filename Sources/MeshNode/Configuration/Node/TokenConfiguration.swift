/// What a token's holder may do; each role may do what those before it may.
enum TokenRole: String, CaseIterable, Sendable, SettingText {
    case user, viewer, `operator`

    var settingText: String { rawValue }
}

/// A static token, known by its digest alone.
struct TokenConfiguration: Equatable, Sendable {
    /// Who it was given to, for logs and accounting.
    var name: String
    var role: TokenRole
    /// SHA-256 of the token, 64 hexadecimal digits in lower case.
    var sha256: String
}

extension TokenConfiguration {
    static func visit(_ tokens: inout [TokenConfiguration], _ table: SettingsTable) {
        let (names, digests) = (UniqueNames(), UniqueNames())
        let table = table.comment("Who may call: tokens are known by their SHA-256 alone.").written(if: true)
        table.objects("tokens", &tokens, initial: Self(name: "", role: .user, sha256: ""), atMost: 256) { token, table in
            table.text("name", &token.name) {
                $0.string(length: 1...128, allowed: "a name in visible ASCII", where: Names.isVisible)
            }
            table.text("role", &token.role) { $0.enumeration(TokenRole.self) ?? .user }
            table.text("sha256", &token.sha256) { $0.sha256() }
            guard let fields = table.reading else { return }
            names.claim(token.name, by: fields["name"])
            digests.claim(token.sha256, by: fields["sha256"])
        }
    }
}
