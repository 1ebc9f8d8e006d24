/// The state of a site's configuration.
struct SiteVersion {
    /// Changes with a job's setup or options.
    var base = 0
    /// The commands of a shared job's models, by id.
    var commands: [String: String] = [:]

    func includes(_ other: SiteVersion) -> Bool {
        base == other.base && other.commands.allSatisfy { commands[$0.key] == $0.value }
    }
}
