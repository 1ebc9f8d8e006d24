import Gossip
import Selection

/// The settings that one capability adds to `node.json5`. They are declared in the capability's module, which reaches them through properties
/// that it adds to `NodeConfiguration`.
package protocol CapabilitySettings: Equatable, Sendable {
    /// The defaults.
    init()
    /// Declares the capability's top-level settings in the table.
    ///
    /// - Parameter node: the settings of the node's core, which have been read already.
    mutating func visit(_ table: SettingsTable, node: NodeConfiguration)
    /// Takes over the changes that need no restart. By default, there are none.
    mutating func reload(from next: Self)
    /// Warnings about settings that are valid but risky, each with the field and the fix.
    var warnings: [String] { get }
    /// The settings that decide who may use what.
    var policies: [PolicyText] { get }
}

extension CapabilitySettings {
    package mutating func reload(from next: Self) {}
    package var warnings: [String] { [] }
    package var policies: [PolicyText] { [] }

    fileprivate func equals(in list: CapabilitySettingsList) -> Bool { self == list[Self.self] }
    fileprivate mutating func reload(in list: CapabilitySettingsList) { reload(from: list[Self.self]) }
}

/// The settings of a node's capabilities, one value of each type. A type that is not listed has its defaults.
package struct CapabilitySettingsList: Equatable, Sendable {
    var all: [any CapabilitySettings] = []

    package subscript<Settings: CapabilitySettings>(_ type: Settings.Type) -> Settings {
        get { all.lazy.compactMap { $0 as? Settings }.first ?? Settings() }
        set {
            if let index = all.firstIndex(where: { $0 is Settings }) { all[index] = newValue } else { all.append(newValue) }
        }
    }

    mutating func reload(from next: Self) {
        for index in all.indices { all[index].reload(in: next) }
    }

    package static func == (a: Self, b: Self) -> Bool {
        a.all.allSatisfy { $0.equals(in: b) } && b.all.allSatisfy { $0.equals(in: a) }
    }
}

/// A part of a node's access policy. The audit log reports a change of the text's digest, so the text must stay the same from version to
/// version, comments included.
package struct PolicyText {
    package let name: String
    package let text: String
    /// The access rule that the part contains, if it has one of its own.
    package let rule: AccessRule?

    package init(_ name: String, rule: AccessRule? = nil, _ write: (inout ConfigurationWriter) -> Void) {
        var out = ConfigurationWriter()
        write(&out)
        (self.name, text, self.rule) = (name, out.text, rule)
    }
}

extension NodeConfiguration {
    /// All parts of the access policy.
    package var policies: [PolicyText] {
        var parts = [
            PolicyText("access") { $0.settings(of: access) { $1.section("access", &$0) } },
            PolicyText("data") { $0.settings(of: data) { $1.section("data", &$0) } },
        ]
        if !projects.isEmpty { parts.append(PolicyText("projects") { $0.settings(of: projects, Project.visit) }) }
        for link in links {
            parts.append(PolicyText("the link with \(link.link.federation)") { $0.settings(of: link) { $0.visit($1) } })
        }
        return parts + capabilities.all.flatMap(\.policies)
    }
}
