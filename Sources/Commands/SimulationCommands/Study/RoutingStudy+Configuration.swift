import Configuration
import Simulation

extension RoutingStudy {
    /// Equal to the maximum number of candidates per model.
    static let maxSites = 64
    static let maxLoad: Double = 10
    static let maxViews = 8
    static let maxExpectations = 64

    var siteCount: Int { sites.reduce(0) { $0 + $1.count } }

    package static func decode(_ fields: ConfigurationFields) -> RoutingStudy {
        var study = RoutingStudy(
            name: fields["study"].label(),
            description: fields["description"].string(length: 1...4096),
            sites: fields["sites"].list(atLeast: 1, atMost: maxSites, Sites.decode),
            workload: Workload.decode(fields["workload"]),
            load: fields["load"].number(in: 0.01...maxLoad),
            views: views(fields["views"]))
        if study.siteCount > maxSites {
            fields["sites"].fail("found \(study.siteCount) sites; allowed: \(maxSites) in all")
        }
        study.seeds = fields["seeds"].integer(in: 1...1000, default: study.seeds)
        study.peakLoad = fields["peakLoad"].optional { $0.number(in: study.load...maxLoad) }
        study.skew = fields["skew"].number(in: 0...4, default: study.skew)
        study.roundTripSeconds = fields["roundTripSeconds"].span(
            in: 0...10, unit: "seconds", default: study.roundTripSeconds)
        study.viewDelaySeconds = fields["viewDelaySeconds"].duration(in: 0...3600, default: study.viewDelaySeconds)
        study.requests = fields["requests"].integer(in: 100...2_000_000, default: study.requests)
        study.deaths = fields["deaths"].optional(Deaths.decode)
        study.walltimes = fields["walltimes"].optional(Walltimes.decode)
        if fields["placements"].isPresent { study.placements = placements(fields["placements"]) }
        study.expectations = fields["expect"].list(atLeast: 1, atMost: maxExpectations) { item in
            item.object { StudyExpectation.decode($0, of: study) }
        }
        return study
    }

    private static func views(_ cursor: ConfigurationCursor) -> [Double] {
        let names = UniqueNames()
        return cursor.list(atLeast: 1, atMost: maxViews) { item in
            let seconds = item.number(in: 0.1...86_400, unit: "seconds")
            names.claim("\(seconds)", by: item)
            return seconds
        }
    }

    private static func placements(_ cursor: ConfigurationCursor) -> [Placement] {
        let names = UniqueNames()
        let listed = cursor.list(atLeast: 1, atMost: Placement.allCases.count) { item in
            let placement = item.enumeration(Placement.self)
            if let placement { names.claim(placement.rawValue, by: item) }
            return placement ?? .best
        }
        // The table lists placements in a fixed order.
        return Placement.allCases.filter { listed.contains($0) }
    }
}

extension RoutingStudy.Sites {
    package static func decode(_ cursor: ConfigurationCursor) -> RoutingStudy.Sites {
        cursor.object { fields in
            var sites = RoutingStudy.Sites(count: fields["count"].integer(in: 1...RoutingStudy.maxSites))
            sites.slots = fields["slots"].span(in: 1...10_000, default: sites.slots)
            sites.tokenSeconds = fields["tokenSeconds"].span(in: 1e-5...10, unit: "seconds", default: sites.tokenSeconds)
            sites.prefillTokensPerSecond = fields["prefillTokensPerSecond"].span(
                in: 1...1e9, default: sites.prefillTokensPerSecond)
            sites.slowdown = fields["slowdown"].number(in: 0...100, default: sites.slowdown)
            sites.memoryTokens = fields["memoryTokens"].integer(in: 1...1_000_000_000_000, default: sites.memoryTokens)
            sites.cacheTokens = fields["cacheTokens"].number(in: 0...1e12, default: sites.cacheTokens)
            return sites
        }
    }
}

extension RoutingStudy.Deaths {
    package static func decode(_ cursor: ConfigurationCursor) -> RoutingStudy.Deaths {
        cursor.object { fields in
            var deaths = RoutingStudy.Deaths(
                share: fields["share"].number(in: 0...0.9),
                atSeconds: fields["atSeconds"].number(in: 0...1e7, unit: "seconds"))
            deaths.withinSeconds = fields["withinSeconds"].duration(in: 0...1e7, default: deaths.withinSeconds)
            deaths.noticedAfterSeconds = fields["noticedAfterSeconds"].duration(
                in: 0...3600, default: deaths.noticedAfterSeconds)
            deaths.knownAfterSeconds = fields["knownAfterSeconds"].duration(in: 0...1e7, default: deaths.knownAfterSeconds)
            return deaths
        }
    }
}

extension RoutingStudy.Walltimes {
    package static func decode(_ cursor: ConfigurationCursor) -> RoutingStudy.Walltimes {
        cursor.object { fields in
            RoutingStudy.Walltimes(
                jobSeconds: fields["jobSeconds"].requiredSpan(in: 10...1e7),
                startSeconds: fields["startSeconds"].requiredSpan(in: 0...1e7),
                drainSeconds: fields["drainSeconds"].duration(in: 0...1e7, default: 0))
        }
    }
}

extension ConfigurationCursor {
    /// A required range of seconds.
    fileprivate func requiredSpan(in allowed: ClosedRange<Double>) -> ClosedRange<Double> {
        guard isPresent else {
            refuse(allowed: "[least, most], two numbers of seconds")
            return allowed
        }
        return span(in: allowed, unit: "seconds", default: allowed)
    }
}

extension StudyExpectation {
    /// - Parameter study: the study, decoded except for its expectations.
    static func decode(_ fields: ConfigurationFields, of study: RoutingStudy) -> StudyExpectation {
        let placement = placement(fields["of"], study)
        let view = view(fields["view"], study)
        var against: Subject?
        if fields["against"].isPresent || fields["againstView"].isPresent {
            let other = fields["against"].isPresent ? Self.placement(fields["against"], study) : placement
            against = Subject(other, view: fields["againstView"].isPresent ? Self.view(fields["againstView"], study) : view)
        }
        return StudyExpectation(
            fields["measure"].enumeration(StudyMeasure.self) ?? .waitMean, of: Subject(placement, view: view),
            against: against, bound(fields))
    }

    private static func bound(_ fields: ConfigurationFields) -> Bound {
        let (atMost, atLeast) = (fields["atMost"], fields["atLeast"])
        if atMost.isPresent == atLeast.isPresent {
            let found = atMost.isPresent ? "atMost and atLeast" : "neither atMost nor atLeast"
            fields.cursor.fail("found \(found); allowed: one of them")
            return .atMost(0)
        }
        return atMost.isPresent ? .atMost(atMost.number(in: 0...1e12)) : .atLeast(atLeast.number(in: 0...1e12))
    }

    private static func placement(_ cursor: ConfigurationCursor, _ study: RoutingStudy) -> RoutingStudy.Placement {
        guard let placement = cursor.enumeration(RoutingStudy.Placement.self) else { return .best }
        if !study.placements.contains(placement) {
            let names = study.placements.map(\.rawValue).joined(separator: ", ")
            cursor.fail("found \(cursor.found), which is not among the study's placements; allowed: \(names)")
        }
        return placement
    }

    /// Reads one of the study's views. Defaults to the first.
    private static func view(_ cursor: ConfigurationCursor, _ study: RoutingStudy) -> Double {
        let first = study.views.first ?? 0
        guard cursor.isPresent else { return first }
        guard case .number(let number) = cursor.value?.content, study.views.contains(number.value) else {
            let views = study.views.map(ConfigurationCursor.text).joined(separator: ", ")
            cursor.refuse(allowed: "one of the study's views: \(views)")
            return first
        }
        return number.value
    }
}

extension Workload {
    /// Reads a shape's name, or an object that overrides parts of a shape.
    static func decode(_ cursor: ConfigurationCursor) -> Workload {
        guard case .object = cursor.value?.content else {
            return Workload(cursor.enumeration(Shape.self) ?? .azureConversation)
        }
        return cursor.object { fields in
            var workload = Workload(fields["shape"].enumeration(Shape.self) ?? .azureConversation)
            if fields["bursts"].isPresent { workload.bursts = Bursts.decode(fields["bursts"]) }
            if fields["prefixes"].isPresent { workload.prefixes = Prefixes.decode(fields["prefixes"]) }
            return workload
        }
    }
}

extension Workload.Bursts {
    static func decode(_ cursor: ConfigurationCursor) -> Workload.Bursts {
        cursor.object { fields in
            Workload.Bursts(
                onSeconds: fields["onSeconds"].number(in: 0.01...1e6, unit: "seconds"),
                offSeconds: fields["offSeconds"].number(in: 0...1e6, unit: "seconds"))
        }
    }
}

extension Workload.Prefixes {
    static func decode(_ cursor: ConfigurationCursor) -> Workload.Prefixes {
        cursor.object { fields in
            Workload.Prefixes(
                share: fields["share"].number(in: 0...1), part: fields["part"].span(in: 0...1, default: 0...1),
                conversations: fields["conversations"].integer(in: 1...1_000_000))
        }
    }
}

/// A file for `meshnode simulate`.
enum SimulatedFile: Sendable {
    case scenario(Scenario)
    case study(RoutingStudy)
    case scaling(ScalingStudy)
    case sharing(SharingStudy)
    case badDays(BadDays)

    /// Loads a file and infers its kind from its keys: a study has `study`, `scaling`, `sharing` or `badDays`.
    static func load(path: String) throws(ConfigurationErrors) -> SimulatedFile {
        try Decoding.decode(path: path, validatingFiles: false) { fields in
            if fields.holds("scaling") { return .scaling(ScalingStudy.decode(fields)) }
            if fields.holds("sharing") { return .sharing(SharingStudy.decode(fields)) }
            if fields.holds("badDays") { return .badDays(BadDays.decode(fields)) }
            return fields.holds("study") ? .study(RoutingStudy.decode(fields)) : .scenario(Scenario.decode(fields))
        }
    }
}
