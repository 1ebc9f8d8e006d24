import APITypes
import Routing
import Transport

/// The part of the list of models that a request asks for, by Anthropic's parameters. Without them it is the whole list.
struct ModelPage {
    static let limits = 1...1000

    private var limit = Int.max
    private let after: String?
    private let before: String?

    init(_ call: HTTPCall) throws(APIError) {
        after = call.exchange.query("after_id")
        before = call.exchange.query("before_id")
        guard let text = call.exchange.query("limit") else { return }
        guard let number = Int(text), Self.limits.contains(number) else {
            throw .invalidParameter("limit", "limit takes \(Self.limits.lowerBound) to \(Self.limits.upperBound)")
        }
        limit = number
    }

    /// - Parameter models: sorted by ID.
    func cut(from models: [ModelRoutes]) -> (models: [ModelRoutes], hasMore: Bool) {
        let range = models.filter { model in after.map { model.id > $0 } ?? true && before.map { model.id < $0 } ?? true }
        let page = before != nil && after == nil ? range.suffix(limit) : range.prefix(limit)
        return (Array(page), range.count > limit)
    }
}
