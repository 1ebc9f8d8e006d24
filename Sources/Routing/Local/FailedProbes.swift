import APITypes
import Base
import Dialects
import Gossip
import LocalModels
import Selection
import Transport

extension InferenceRequest {
    /// The refusal of a request that the variant is known to answer wrongly; nil if it needs nothing that has failed.
    ///
    /// The entry node has checked that too. But it may have had older news, or be of 0.5, and a probe may end while a request waits.
    @inline(never)
    func refusal(after probe: ProbeResults?, of model: LocalModel, at site: String) -> RoutingFailure? {
        guard let faults = probe?.faults else { return nil }
        var needed = needs.capabilities
        if faults.contains(.reasoningInText), route.asksToThink(receivedBytes, prompt: promptRange) {
            needed.insert(.reasoning)
        }
        return faults.first(breaking: needed).map { RoutingFailure($0, of: model, at: site) }
    }
}

extension RoutingFailure {
    init(_ fault: ProbeFault, of model: LocalModel, at site: String) {
        self.init(
            .unsupported, status: 400,
            "\(model.id) cannot serve this request at site \(site): \(Exclusion.failedProbe(fault))")
        self.isSpecificToSite = true
    }
}

extension InferenceRoute {
    /// Whether a body on this route asks for reasoning.
    @inline(never)
    package func asksToThink(_ body: UnsafeRawBufferPointer, prompt: Range<Int>?) -> Bool {
        guard generatesText, let parameters = InferenceBody.parameters(body, prompt: prompt) else { return false }
        return (try? WireJSON.parse(parameters)).flatMap { ThinkingWish($0).isOn } == true
    }
}
