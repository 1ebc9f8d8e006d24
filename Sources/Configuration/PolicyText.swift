import Gossip
import Routing

// The texts whose digests `PolicyDigests` stores. They must stay the same from version to version, comments included: otherwise the
// audit log reports a changed policy after an upgrade.

extension AccessConfiguration {
    package func render(_ out: inout ConfigurationWriter) { out.settings(of: self) { $1.section("access", &$0) } }
}

extension AccessRule {
    package func render(_ key: String, _ out: inout ConfigurationWriter) {
        out.settings(of: Optional(self)) { $1.section(key, &$0) }
    }
}

extension DataPolicy {
    package func render(_ out: inout ConfigurationWriter) { out.settings(of: self) { $1.section("data", &$0) } }
}

extension ModelDataConfiguration {
    package func render(_ out: inout ConfigurationWriter) { out.settings(of: self) { $0.visit($1) } }
}

extension LinkConfiguration {
    package func render(_ out: inout ConfigurationWriter) { out.settings(of: self) { $0.visit($1) } }
}

extension Project {
    package static func render(_ projects: [Project], _ out: inout ConfigurationWriter) {
        out.settings(of: projects) { visit(&$0, $1) }
    }
}

extension QuotaRule {
    package static func render(_ rules: [QuotaRule], _ out: inout ConfigurationWriter) {
        out.settings(of: rules) { visit(&$0, $1, projects: []) }
    }
}
