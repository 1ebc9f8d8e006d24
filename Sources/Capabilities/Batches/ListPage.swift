import API
import APITypes
import Base
import OperatingSystem
import Transport

/// Pagination in OpenAI's style: `after` (the ID of the last item seen), `limit` and `order`.
struct ListPage {
    private let after: String?
    private let limit: Int
    private let isDescending: Bool

    /// - Throws: 400 for an invalid parameter.
    init(_ call: HTTPCall, defaultLimit: Int, maxLimit: Int) throws(APIError) {
        let exchange = call.exchange
        after = exchange.query("after").flatMap { $0.isEmpty ? nil : $0 }
        let order = exchange.query("order") ?? "desc"
        guard let limit = Int(exchange.query("limit") ?? "\(defaultLimit)"), (1...maxLimit).contains(limit) else {
            throw .invalidParameter("limit", "`limit` must be a number from 1 to \(maxLimit)")
        }
        guard order == "asc" || order == "desc" else {
            throw .invalidParameter("order", "`order` must be asc or desc")
        }
        self.limit = limit
        isDescending = order == "desc"
    }

    /// The response body for the page.
    func json(_ list: SiteList) throws(APIError) -> String {
        var rest = (isDescending ? list.items.reversed() : list.items)[...]
        if let after {
            let cursor = try ListPosition(after, parameter: "after", among: list.items.map(\.position))
            rest = rest.drop { isDescending ? $0.position >= cursor : $0.position <= cursor }
        }
        let page = rest.prefix(limit)
        return JSONWriter.object { root in
            root.field("object", "list")
            root.array("data") { for item in page { $0.value(json: item.json()) } }
            root.field("first_id", page.first?.position.id)
            root.field("last_id", page.last?.position.id)
            root.field("has_more", rest.count > page.count)
            root.field(replicasAway: list.replicasAway)
        }
    }
}

/// The place of an object in a list by creation time.
struct ListPosition: Comparable {
    /// Seconds since 1970.
    let createdAt: UInt64
    let id: String

    init(_ createdAt: UInt64, _ id: String) { (self.createdAt, self.id) = (createdAt, id) }

    /// The place of a client's cursor. Its object may have been deleted since the last page, and its ID then tells the time.
    init(_ id: String, parameter: String, among all: [ListPosition]) throws(APIError) {
        guard let found = all.first(where: { $0.id == id }) ?? StoredObjectID(id)?.createdAt.map({ ListPosition($0, id) })
        else {
            throw .invalidParameter(
                parameter, "`\(parameter)` must be the id of an item of this list, not \(id.prefix(200))")
        }
        self = found
    }

    static func < (left: ListPosition, right: ListPosition) -> Bool {
        (left.createdAt, left.id) < (right.createdAt, right.id)
    }
}

/// Schemas of files and batches: OpenAI's fields plus `mesh`.
extension Schema {
    /// A page of a list.
    static func page(_ item: Schema) -> Schema {
        [
            "object": .text, "data": .list(item), "first_id": .maybe(.text), "last_id": .maybe(.text), "has_more": .boolean,
            "replicasAway": .replicasAway,
        ]
    }
}

extension [OperationDescription.Parameter] {
    /// Pagination parameters.
    static func page(_ maxLimit: Int) -> Self {
        [
            .init(name: "after", text: "start after the item with this id"),
            .init(name: "limit", text: "maximum number of items", schema: .count(1...maxLimit)),
            .init(name: "order", text: "by creation time; default `desc`", schema: .word(["asc", "desc"])),
        ]
    }
}
