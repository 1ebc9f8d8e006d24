import FoundationEssentials

/// What `data` holds of any kind of event.
struct EventData: Decodable {
    var at: String?
    var site: String?
    var node: String?
    var state: String?
    var was: String?
    var draining: Bool?
    var model: String?
    var batch: String?
    var lines: Int?
    var done: Int?
    var requestId: String?
    var reason: String?
    var tries: Int?
    var outcome: String?
    var expires: String?
    var sequence: UInt64?
    var kind: String?
    var detail: String?
}

extension NodeEvent {
    var fields: EventData? { try? JSONDecoder().decode(EventData.self, from: Data(data.utf8)) }

    /// One line of JSON.
    var json: String {
        guard let id else { return "{\"leftOut\":\(leftOut)}" }
        return "{\"id\":\(id),\"event\":\(Quoting.json(kind)),\"data\":\(data)}"
    }

    /// One line for people.
    func text(_ palette: Palette) -> String {
        guard id != nil else { return palette.paint("\(leftOut) more, not told", .faint) }
        guard let fields else { return "\(Quoting.cut(kind)) \(Quoting.cut(data, scalars: 200))" }
        let name = kind + String(repeating: " ", count: max(0, 11 - kind.count))
        let (what, ink) = sentence(fields)
        let indent = (fields.at ?? "-").count + name.count + 3
        let lines = what.wrapped(at: Width.columns.map { $0 - indent }).map { palette.paint($0, ink) }
        return "\(palette.paint(fields.at ?? "-", .faint))  \(Quoting.cut(name)) "
            + lines.joined(separator: "\n" + "".padded(to: indent))
    }

    private func sentence(_ fields: EventData) -> (String, Ink?) {
        // Names and words come from elsewhere: none of them moves the cursor.
        func word(_ text: String?) -> String { Quoting.cut(text ?? "-", scalars: 200) }
        let node = "\(word(fields.site))/\(word(fields.node))"
        let was = fields.was.map { ", it was \(word($0))" } ?? ""
        switch kind {
        case "node":
            guard let state = fields.state else { return ("\(node) is forgotten\(was)", .faint) }
            let look = fields.draining == true ? "draining" : state
            return ("\(node) is \(word(state))\(fields.draining == true ? ", draining" : "")\(was)", Ink(state: look))
        case "model":
            guard let state = fields.state else {
                return ("\(word(fields.model)) is not offered at \(node) any more", .faint)
            }
            return ("\(word(fields.model)) is \(word(state)) at \(node)\(was)", Ink(state: state))
        case "route":
            let place = fields.site.map { " by \(word($0)) (\(word(fields.reason)))" } ?? ""
            return (
                "\(word(fields.requestId)) for \(word(fields.model)): \(word(fields.outcome))\(place)",
                Ink(state: fields.outcome ?? "")
            )
        case "batch":
            let lines = fields.lines.map { ", \(fields.done ?? 0) of \($0) lines" } ?? ""
            return ("\(word(fields.batch)) is \(word(fields.state))\(lines)", Ink(state: fields.state ?? ""))
        case "certificate": return ("\(node) has a new one, until \(word(fields.expires))", nil)
        case "operator":
            let detail = fields.detail.map { ": \(word($0))" } ?? ""
            return ("\(word(fields.kind))\(detail) (audit log, entry \(fields.sequence ?? 0))", nil)
        default: return (word(data), nil)
        }
    }
}
