import API
import APITypes
import Base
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
}

/// Keeps a batch's variants in its state.
final class StoredVariants: BatchVariants {
    /// The job owns its run, which owns this.
    private weak let job: BatchJob?
    private let store: BatchStore
    /// What is known to be on disk.
    private let written = Locked<[String: KeptVariant]>([:])

    init(of job: BatchJob, in store: BatchStore) {
        self.job = job
        self.store = store
    }

    func variant(for name: String) -> KeptVariant? { job?.keptVariant(for: name) }

    func keep(_ weights: Weights, for name: String, on route: InferenceRoute) async -> String? {
        guard let job else { return nil }
        var taken: KeptVariant?
        job.change { state in
            var kept = job.manifest.keptVariant(for: name, in: state) ?? KeptVariant(weights)
            guard kept.add(weights, on: route) else { return }
            var variants = state.variants ?? [:]
            variants[name] = kept
            state.variants = variants
            taken = kept
        }
        guard let taken else { return "another variant has answered first" }
        // It must be on disk before any result that it gave.
        if written.withLock({ $0[name] == taken }) { return nil }
        guard (try? await store.write(job)) != nil else { return "the batch's variant cannot be written to the disk" }
        written.withLock { $0[name] = taken }
        return nil
    }
}

extension BatchManifest {
    /// A table's retry begins with the variant of the answers that it keeps.
    func keptVariant(for name: String, in state: BatchState) -> KeptVariant? { state.variants?[name] ?? table?.keptVariant }
}
