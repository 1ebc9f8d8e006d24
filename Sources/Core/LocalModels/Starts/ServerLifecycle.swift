import Gossip
import Scaling
import ServerProfiles

/// The one owner of the life of a model's servers. `Schedulers` implements it for a scheduler's jobs, and `Backends` for all other starts.
///
/// The model holds its lifecycle, and passes itself to it. Any thread may call.
package protocol ServerLifecycle: Sendable {
    /// The start offer for the catalog; nil if this node does not start the model.
    var offer: StartOffer? { get }
    /// Whether a start only takes a turn on GPUs that several models share.
    var takesTurns: Bool { get }

    /// Whether it is in charge of the model now. While it is not, the model calls nothing else.
    func manages(_ model: LocalModel) -> Bool
    func isStarting(_ model: LocalModel) -> Bool
    /// Why a user of another site may not start the model; nil if they may.
    func refusal(toStart model: LocalModel, for user: UserIdentity?, of site: String) -> String?

    /// Decides on a request for a start. `carryOutPlan` follows.
    func requestStart(of model: LocalModel, by requester: Requester) -> Planner.StartAnswer
    /// Keeps the model running regardless of demand, or ends that. `carryOutPlan` follows.
    func pin(_ isPinned: Bool)
    /// Ends the model's servers until its next request. `carryOutPlan` follows.
    ///
    /// - Returns: why it cannot.
    func stop(_ model: LocalModel, reason: String) -> String?
    /// Has its decisions acted on, and publishes the model's new state.
    func carryOutPlan(for model: LocalModel)

    /// Takes an observation of the backend, and returns it as it is to be published.
    func adjust(_ observation: Observation) -> Observation
    /// Called after each poll of the backend.
    func didPoll(_ model: LocalModel)
}
