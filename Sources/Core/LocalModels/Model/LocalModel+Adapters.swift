import Base
import Glibc
import Gossip
import ServerProfiles

/// The LoRA adapters of a model that are offered without an entry of their own.
struct AdapterSet {
    /// A shell pattern for their names; nil offers none.
    var pattern: String?
    /// Sorted by name.
    var models: [LocalModel] = []
}

/// An adapter is a model of its own with its parent's rules, server and slots. It exists for as long as the server lists it.
extension LocalModel {
    /// The most adapters of one model that are kept track of. A node offers fewer, and reports the rest.
    private static let maxAdapters = 4096

    package var isAdapter: Bool { parent != nil }
    package var adapters: [LocalModel] { adapterSet.withLock { $0.models } }

    /// Sets the pattern. It applies from the next observation or declaration on.
    package func offerAdapters(matching pattern: String?) { adapterSet.withLock { $0.pattern = pattern } }

    /// - Returns: whether anything has changed.
    func updateAdapters(declared: Variant, _ observed: Observation) -> Bool {
        adapterSet.withLock { set in
            guard set.pattern != nil || !set.models.isEmpty else { return false }
            let names = Set(observed.adapters.filter { name in set.pattern.map { fnmatch($0, name, 0) == 0 } ?? false })
            let known = Dictionary(set.models.map { ($0.id, $0) }) { first, _ in first }
            var (variant, observation) = (declared, observed)
            (variant.parent, variant.aliases, variant.direct) = (id, [], nil)
            variant.retirement?.successor = nil
            (observation.adapters, observation.loadsOnRequest) = ([], false)
            observation.probe = observed.probe?.forAdapters
            // Its parent's weights say nothing of its own.
            observation.revision = nil
            observation.evidence = WeightsEvidence()
            var hasChanged = false
            let models = names.sorted().prefix(Self.maxAdapters).map { name in
                variant.id = name
                let model =
                    known[name]
                    ?? LocalModel(
                        declared: variant, upstreamModel: name, backend: backend, gate: gate, declaredSlots: declaredSlots)
                let before = model.served
                model.shareHooks(of: self)
                model.declare(variant)
                _ = model.observe(observation)
                if model.served !== before { hasChanged = true }
                return model
            }
            defer { set.models = models }
            return hasChanged || !models.elementsEqual(set.models, by: ===)
        }
    }
}
