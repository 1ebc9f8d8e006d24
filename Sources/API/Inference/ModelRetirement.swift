import Base
import Gossip
import Routing
import Transport

/// Models with an end date: what callers see before it, and who answers afterwards.
extension NodeAPI {
    /// Successors that are followed. Sites may name each other's models in a circle.
    private static let successorsLimit = 8

    /// Finds the model that answers for a retired one.
    ///
    /// - Parameter site: the site that the name was pinned to; its own date and successor count then.
    /// - Returns: nil if no such model was retired.
    func successor(of name: String, at site: String?) throws(APIError) -> (routes: ModelRoutes, of: Retirement)? {
        let view = router.view
        func retirement(of name: String) -> Retirement? {
            view.retired[name]?.filter { site ?? $0.node.siteName == $0.node.siteName }.retirement
        }
        guard let first = retirement(of: name) else { return nil }
        var last = first
        var story = "the model \(name) was retired\(site.map { " at \($0)" } ?? "") on \(first.day)"
        var seen = [name]
        while let next = last.successor, !seen.contains(next), seen.count <= Self.successorsLimit {
            if let routes = view.routes[next],
                routes.candidates.contains(where: { site ?? $0.node.siteName == $0.node.siteName })
            {
                return (routes, first)
            }
            guard let ended = retirement(of: next) else {
                story += "; its successor \(next) is not offered\(site == nil ? "" : " there")"
                break
            }
            story += "; its successor \(next) was retired on \(ended.day)"
            seen.append(next)
            last = ended
        }
        guard !control.awaitsOthers, !control.awaitsFirstView else { return nil }
        throw APIError(404, code: "model_retired", parameter: "model", "\(story). GET /v1/models lists all")
    }

    /// The model that answers to a name today.
    func currentRoutes(of name: String) -> ModelRoutes? {
        routes(of: name) ?? (try? successor(of: router.policies.aliases[name] ?? name, at: nil))?.routes
    }

    /// The end of a model for this caller: nil while one of the sites that the caller may use has set none.
    func retirement(of routes: ModelRoutes, for needs: RequestNeeds) -> Retirement? {
        usableOffers(routes.candidates, for: needs).retirement
    }

    /// The successor for a caller whose sites have all retired a model that other sites still offer; nil for other callers.
    func callersSuccessor(of routes: ModelRoutes, for needs: RequestNeeds) throws(APIError)
        -> (routes: ModelRoutes, of: Retirement)?
    {
        guard let ended = router.view.retired[routes.id], usableOffers(routes.candidates, for: needs).isEmpty,
            !usableOffers(ended, for: needs).isEmpty
        else { return nil }
        return try successor(of: routes.id, at: nil)
    }

    private func usableOffers(_ offers: [Candidate], for needs: RequestNeeds) -> [Candidate] {
        offers.filter {
            needs.sites?.contains($0.node.siteName) ?? true && router.choice.policyExclusion(of: $0, for: needs) == nil
        }
    }
}

extension [Candidate] {
    /// The last date, with the successor that was named last; nil unless each has a date.
    var retirement: Retirement? {
        let dates = compactMap(\.variant.retirement).sorted { ($0.at, $0.successor ?? "") < ($1.at, $1.successor ?? "") }
        guard dates.count == count, let last = dates.last else { return nil }
        return Retirement(at: last.at, successor: dates.compactMap(\.successor).last)
    }
}

extension Retirement {
    /// `2027-03-01`, in UTC.
    var day: String { String(Timestamp.text(seconds: at).prefix(10)) }

    /// RFC 9745, RFC 8594 and RFC 5829.
    func write(to sink: any ResponseSink) {
        sink.field("Deprecation", "@\(at)")
        sink.field("Sunset", Timestamp.httpDate(seconds: at))
        guard let successor else { return }
        let escaped = successor.utf8.map { byte -> String in
            let character = Character(Unicode.Scalar(byte))
            let isPlain = character.isASCII && (character.isLetter || character.isNumber || "-._~/:".contains(character))
            return isPlain ? String(character) : "%" + String(byte, radix: 16, uppercase: true)
        }
        sink.field("Link", #"</v1/models/\#(escaped.joined())>; rel="successor-version""#)
    }
}

extension JSONWriter {
    mutating func fields(of retirement: Retirement?) {
        field("retires", retirement?.day)
        field("successor", retirement?.successor)
    }
}
