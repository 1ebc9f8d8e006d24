import Gossip

/// What data a model takes, by which way, and whether on another site's word.
struct ModelDataConfiguration: ConfigurationSection, Sendable {
    /// Takes no other site's word on who a user is.
    var highAssurance = false
    /// Labels of data that it accepts; each is one of the site's `data.classes`.
    var dataClasses: [String] = []
    /// The way that data takes to its backend; nil: that of the backend's kind.
    var path: DataPath?

    static var initial: Self { Self() }

    /// The fields stand in the model's own object, `path` in its backend's.
    mutating func visit(_ table: SettingsTable) {
        table.flag("highAssurance", &highAssurance)
        table.list("dataClasses", &dataClasses, atMost: DataClass.allowed, unique: true) { $0.label() }
        if let fields = table.reading { path = fields["backend"].declaredPath }
    }

    /// Records what of it the site's policy makes senseless.
    func check(_ policy: DataPolicy, model: String, path: DataPath?, by cursor: ConfigurationCursor) {
        for name in dataClasses {
            guard let known = policy[name] else {
                cursor.fail(
                    "the model \(Quoting.excerpt(model)) accepts the data class \(Quoting.excerpt(name)), which data.classes "
                        + "does not define; allowed: \(Quoting.list(policy.classes.map(\.name)))")
                continue
            }
            guard let path, !known.paths.contains(path) else { continue }
            cursor.fail(
                "the model \(Quoting.excerpt(model)) accepts the data class \(Quoting.excerpt(name)), whose paths do not hold "
                    + "its own, \(path.rawValue): no such data could ever go to it")
        }
    }
}

extension ConfigurationCursor {
    /// The `path` of the backend that is here, once its kind has checked it.
    var declaredPath: DataPath? {
        guard case .object(let members) = value?.content,
            case .string(let text) = members.first(where: { $0.key == "path" })?.value.content
        else { return nil }
        return DataPath(rawValue: text)
    }
}
