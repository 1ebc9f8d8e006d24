extension OptionSpecification {
    package static let withKey = OptionSpecification(
        name: "--key", value: .flag, summary: "print an API key instead of a login link")
    package static let linkLifetime = OptionSpecification(
        name: "--expires", value: .duration, placeholder: "TIME",
        summary: "the lifetime (default: 7d for a login link, the maximum for an API key)")
    package static let logOut = OptionSpecification(
        name: "--log-out", value: .flag, summary: "also end the logins of the person's browsers")
}
