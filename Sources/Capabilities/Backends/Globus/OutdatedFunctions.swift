import API
import APITypes
import BackendsSettings
import Configuration

/// The functions that a configuration uses as an earlier release has registered them, and what does not work because of that.
package struct OutdatedFunctions {
    package static let advice = "run meshnode globus register, and add the new ids to the endpoint's allowed_functions"

    /// One for each function.
    package private(set) var notices: [String] = []
    /// The models and shared jobs that need a newer function.
    package private(set) var problems: [NodeHealth.JobProblem] = []

    /// - Parameter jobsSource: the source of the function for jobs.
    package init(_ site: GlobusSite, _ configuration: NodeConfiguration, jobsSource: () -> String) {
        let backends = configuration.models.compactMap { model -> GlobusComputeBackend? in
            if case .globusCompute(let globus) = model.backend { globus } else { nil }
        }
        if backends.contains(where: { $0.function == nil }) { check(site.inference, in: site.store) }
        if backends.contains(where: { $0.status.isOn && $0.status.function == nil }) { check(.status, in: site.store) }
        let withBatches = configuration.models.filter(\.needsBatchFunction)
        if !withBatches.isEmpty {
            let exposed = withBatches.filter(\.needsFileIsolation).map(\.id)
            check(.batch, in: site.store, needs: exposed.map { ($0, .fileIsolation) })
        }
        if configuration.submittedJobs.contains(where: \.backend.usesOurFunction) {
            let shared = configuration.sharedJobs.filter(\.backend.usesOurFunction)
            var needs: [(model: String, feature: FunctionFeature)] = shared.map { ("@\($0.name)", .sharedJobs) }
            if configuration.siteSecretFile != nil {
                needs += configuration.submittedJobs.filter(\.backend.usesOurFunction).map { ($0.name, .replicas) }
            }
            check(.jobs(source: jobsSource()), in: site.store, needs: needs)
        }
    }

    /// The notices and the problems, for the log.
    package var warnings: [String] { notices + problems.map { "\($0.model): \($0.what)" } }

    private mutating func check(
        _ function: FunctionStore.Function, in store: FunctionStore, needs: [(model: String, feature: FunctionFeature)] = []
    ) {
        guard let missing = store.missingFeatures(of: function) else { return }
        let lacks = missing.isEmpty ? "this release's fixes" : missing.map(\.rawValue).joined(separator: ", ")
        notices.append("\(function.name) stays in use as an earlier release wrote it, without \(lacks): \(Self.advice)")
        for (model, feature) in needs where missing.contains(feature) {
            let what = "it needs a newer \(function.name) for \(feature.rawValue)"
            problems.append(NodeHealth.JobProblem(model: model, what: what, advice: Self.advice))
        }
    }
}

extension JobBackend {
    fileprivate var usesOurFunction: Bool { endpoint != nil && endpoint?.function == nil }
}

extension ModelConfiguration {
    /// Whether its batches rely on the function to keep users apart. In directories that all users share, nothing does.
    fileprivate var needsFileIsolation: Bool {
        guard case .globusCompute(let globus) = backend, let directories = globus.batch?.directories else { return false }
        return directories.isEmpty || directories.contains { $0.contains("{username}") }
    }
}
