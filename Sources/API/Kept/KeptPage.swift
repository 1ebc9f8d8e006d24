import Base
import Transport

/// Which part of a list is asked for, as OpenAI's lists have it: `after`, the id of the last one seen; `limit`; `order`.
struct KeptPage {
    private let after: String?
    private let limit: Int
    private let isDescending: Bool

    /// - Throws: 400 for what is none.
    init(_ call: HTTPCall, usual: Int, most: Int) throws(APIError) {
        let exchange = call.exchange
        after = exchange.query("after").flatMap { $0.isEmpty ? nil : $0 }
        let order = exchange.query("order") ?? "desc"
        guard let limit = Int(exchange.query("limit") ?? "\(usual)"), (1...most).contains(limit) else {
            throw APIError(400, code: "invalid_parameter", parameter: "limit", "`limit` is a number from 1 to \(most)")
        }
        guard order == "asc" || order == "desc" else {
            throw APIError(400, code: "invalid_parameter", parameter: "order", "`order` is asc or desc")
        }
        self.limit = limit
        isDescending = order == "desc"
    }

    /// The answer.
    ///
    /// - Parameters:
    ///   - things: the oldest first.
    ///   - write: one of them.
    func json<Thing>(_ things: [Thing], id: (Thing) -> String, _ write: (Thing, inout JSONWriter) -> Void) throws(APIError)
        -> String
    {
        var rest = (isDescending ? things.reversed() : things)[...]
        if let after {
            guard let index = rest.firstIndex(where: { id($0) == after }) else {
                throw APIError(400, code: "invalid_parameter", parameter: "after", "`after` is the id of none in the list")
            }
            rest = rest[(index + 1)...]
        }
        let page = rest.prefix(limit)
        return JSONWriter.object { root in
            root.field("object", "list")
            root.key("data")
            root.array { list in for thing in page { write(thing, &list) } }
            root.field("first_id", page.first.map(id))
            root.field("last_id", page.last.map(id))
            root.field("has_more", rest.count > page.count)
        }
    }
}
