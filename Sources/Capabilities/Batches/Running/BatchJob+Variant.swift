import API
import APITypes
import LocalModels
import Selection

/// A batch keeps one variant for each name of a model in its lines. The first answer decides which.
extension BatchJob {
    /// A background response has only one line.
    var keepsVariant: Bool {
        !isResponse && (try? RequestConditions(fields: manifest.terms.fields))?.mayChangeVariant != true
    }

    /// The variant for the batch's model, or for its first if it has several.
    var keptVariant: KeptVariant? { state.model.flatMap(keptVariant(for:)) }

    func keptVariant(for name: String) -> KeptVariant? { manifest.keptVariant(for: name, in: state) }

    /// Records what has answered a line.
    ///
    /// - Returns: false if another variant has answered first. The line must then run again.
    func keep(_ weights: Weights, for line: BatchLine) -> Bool {
        var isKept = false
        change { state in
            var kept = manifest.keptVariant(for: line.model, in: state) ?? KeptVariant(weights)
            isKept = kept.add(weights, on: line.route)
            guard isKept, state.variants?[line.model] != kept else { return }
            state.variants = (state.variants ?? [:]).merging([line.model: kept]) { $1 }
        }
        return isKept
    }
}

extension BatchManifest {
    /// A table's retry begins with the variant of the answers that it keeps.
    func keptVariant(for name: String, in state: BatchState) -> KeptVariant? { state.variants?[name] ?? table?.keptVariant }
}
