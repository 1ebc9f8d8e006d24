import Gossip
import Routing

// The texts of which `PolicyMarks` stores digests. They must stay the same from version to version, comments included: otherwise the
// audit log reports a changed policy after an upgrade.

extension AccessConfiguration {
    func render(_ out: inout ConfigurationWriter) { out.settings(of: self) { $1.section("access", &$0) } }
}

extension AccessRule {
    func render(_ key: String, _ out: inout ConfigurationWriter) {
        out.settings(of: Optional(self)) { $1.section(key, &$0) }
    }
}

extension DataPolicy {
    func render(_ out: inout ConfigurationWriter) { out.settings(of: self) { $1.section("data", &$0) } }
}

extension ModelDataConfiguration {
    func render(_ out: inout ConfigurationWriter) { out.settings(of: self) { $0.visit($1) } }
}

extension LinkConfiguration {
    func render(_ out: inout ConfigurationWriter) { out.settings(of: self) { $0.visit($1) } }
}

extension Project {
    static func render(_ projects: [Project], _ out: inout ConfigurationWriter) {
        out.settings(of: projects) { visit(&$0, $1) }
    }
}

extension QuotaRule {
    static func render(_ rules: [QuotaRule], _ out: inout ConfigurationWriter) {
        out.settings(of: rules) { visit(&$0, $1, projects: []) }
    }
}
