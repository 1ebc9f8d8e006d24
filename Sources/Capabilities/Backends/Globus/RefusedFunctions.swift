import APITypes
import BackendsSettings
import Configuration

extension FunctionStore {
    static let renewalAdvice = "run meshnode globus register, and add the new ids to the endpoint's allowed_functions"

    /// One problem for all functions that a configuration needs and that are too old; nil if there is none.
    ///
    /// - Parameter jobsSource: the source of the function for jobs.
    package func refusal(for configuration: NodeConfiguration, jobsSource: () -> String) -> NodeHealth.JobProblem? {
        var needed: [(function: Function, model: String)] = []
        for model in configuration.models {
            guard case .globusCompute(let globus) = model.backend else { continue }
            if globus.function == nil { needed.append((.inference, model.id)) }
            if globus.status.isOn, globus.status.function == nil { needed.append((.status, model.id)) }
            if model.needsBatchFunction { needed.append((.batch, model.id)) }
        }
        if let jobs = configuration.submittedJobs.first(where: \.backend.usesOurFunction) {
            needed.append((.jobs(source: jobsSource()), jobs.name))
        }
        var seen: Set<String> = []
        let refused = needed.filter { seen.insert($0.function.name).inserted && isRefused($0.function) }
        guard let first = refused.first else { return nil }
        let names = refused.map(\.function.name).joined(separator: ", ")
        return NodeHealth.JobProblem(
            model: first.model, what: "it cannot use \(names), which \(GlobusFault.oldFunction)",
            advice: Self.renewalAdvice)
    }
}

extension JobBackend {
    fileprivate var usesOurFunction: Bool { endpoint != nil && endpoint?.function == nil }
}
