import Base
import Gossip
import Selection

extension [Candidate] {
    /// Writes the member `variants` of a model. Sites whose weights are not known to be the same have one each.
    ///
    /// - Parameter chosen: the variant that the model's embeddings stay with, if any.
    func writeVariants(chosen: VariantBinding?, to writer: inout JSONWriter) {
        writer.array("variants") { list in
            for candidates in variants {
                let shown = candidates[0]
                list.object {
                    $0.field("id", shown.variantID)
                    $0.field("revision", shown.weights.revision)
                    $0.field("dtype", shown.weights.dtype)
                    $0.field("sites", candidates.bySite.map(\.site))
                    $0.field("default", chosen?.admits(shown.weights) == true)
                }
            }
        }
    }
}
