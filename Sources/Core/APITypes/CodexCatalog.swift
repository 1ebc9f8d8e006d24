/// The list of models in the form that Codex reads. It offers its tool for patches only with a model that is in its catalog.
package enum CodexCatalog {
    package static let path = "/v1/codex/models"
}
