/// The effect of a new configuration on a running node: what applies now, and what needs a restart.
package struct ConfigurationChange {
    /// The configuration that is active after the reload.
    package let next: NodeConfiguration
    /// The changed settings, by their names in the file: those applied now, and those that need a restart.
    package let (applied, waiting): ([String], [String])

    package init(from old: NodeConfiguration, to new: NodeConfiguration) {
        var next = old
        next.log = new.log
        // Whether the port uses TLS at all was decided when it was opened.
        if old.tls != nil, new.tls != nil { next.tls = new.tls }
        // A node that certifies itself can get a new name while it runs.
        if old.tls?.issuer != nil, new.tls != nil { next.advertise.api = new.advertise.api }
        // A mesh port on loopback can be opened to the network, for compute nodes or invited sites.
        if old.listen.mesh.isLoopback, new.listen.mesh.isWildcard, new.listen.mesh.port == old.listen.mesh.port,
            new.listen.mesh.port != 0
        {
            next.listen.mesh = new.listen.mesh
            next.advertise.mesh = new.advertise.mesh
        }
        next.access.federation = new.access.federation
        next.access.site = new.access.site
        next.projects = new.projects
        next.clusters = new.clusters
        next.modelGroups = new.modelGroups
        next.cors = new.cors
        next.limits.connections = new.limits.connections
        next.limits.heldBodiesBytes = new.limits.heldBodiesBytes
        next.capabilities.reload(from: new.capabilities)
        self.next = next
        (applied, waiting) = (next.settings.differences(to: old.settings), new.settings.differences(to: next.settings))
    }
}

/// A configuration flattened to names and values, in the order and spelling of its file.
package struct ConfigurationSettings {
    private var names: [String] = []
    /// Each value as JSON, by its name.
    package private(set) var texts: [String: String] = [:]

    fileprivate init(_ members: [JSON5Member]) {
        for member in members {
            switch member.value.content {
            case .object(let members): for inner in members { add("\(member.key).\(inner.key)", inner.value) }
            case .array(let items) where member.key == "models":
                for item in items { add("model \(item.modelEntryName)", item) }
            // The order of the models is also their order in the catalog.
            default: add(member.key, member.value)
            }
        }
    }

    private mutating func add(_ name: String, _ value: JSON5Value) {
        names.append(name)
        texts[name] = value.json
    }

    /// The names of the settings that differ.
    func differences(to other: ConfigurationSettings) -> [String] {
        let removed = other.names.filter { texts[$0] == nil }
        return names.filter { texts[$0] != other.texts[$0] } + removed
    }
}

extension JSON5Value {
    /// A model entry's `id`, or the pattern and the server of a `discover` entry.
    package var modelEntryName: String {
        if let id = self["id"]?.text { return id }
        let server = self["backend"]?["url"]?.text ?? self["backend"]?["urls"]?.json
        return "\(self["discover"]?.text ?? "") at \(server ?? "")"
    }
}

extension NodeConfiguration {
    /// All settings, by name.
    package var settings: ConfigurationSettings {
        // The output of `render` always parses.
        guard case .object(let members)? = try? JSON5Reader.read(Array(render().utf8), atMost: .max).root.content else {
            preconditionFailure("a configuration writes itself as an object")
        }
        return ConfigurationSettings(members)
    }
}
