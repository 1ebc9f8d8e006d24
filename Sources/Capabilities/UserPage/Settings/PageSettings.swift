import Base
import Configuration

/// The settings of the capability `UserPage`.
package struct PageSettings: CapabilitySettings {
    var page = PageConfiguration()

    package init() {}

    package mutating func visit(_ table: SettingsTable, node: NodeConfiguration) { table.section("page", &page) }

    package mutating func reload(from next: Self) { page = next.page }
}

extension NodeConfiguration {
    package var page: PageConfiguration { capabilities[PageSettings.self].page }
}

/// The page that users get at the node's address.
package struct PageConfiguration: Equatable, Sendable {
    package var isEnabled = true
    /// The service's name; nil for one made of the site's name.
    package var title: String?
    /// What the service is, and who may use it. Plain text.
    package var about: String?
    /// Whom users ask for help. Plain text.
    package var contact: String?
    /// The model that the page suggests first.
    package var recommendedModel: String?
    /// Whether visitors see the models' states without a login.
    package var hasPublicStatus = false
}

extension PageConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "The page that users get at this node's address. See \(ManualPage.operators)."

    package mutating func visit(_ table: SettingsTable) {
        table.boolean("enabled", &isEnabled)
        table.text("title", &title) { $0.string(length: 1...100, allowed: "the service's name") }
        table.text("about", &about) { $0.script(length: 1...4000, allowed: "plain text that describes the service") }
        table.text("contact", &contact) { $0.string(length: 1...500, allowed: "whom to ask, such as an address") }
        table.text("recommendedModel", &recommendedModel) { $0.modelName() }
        table.boolean("publicStatus", &hasPublicStatus)
    }
}
