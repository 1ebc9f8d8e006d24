/// The request and the response of `POST /mesh/variant`.
package struct VariantSetting: Codable, Sendable {
    package var model: String
    package var variant: String

    package init(model: String, variant: String) {
        self.model = model
        self.variant = variant
    }
}
