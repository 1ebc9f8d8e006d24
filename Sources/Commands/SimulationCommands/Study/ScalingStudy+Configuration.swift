import Base
import Configuration
import OperatingSystem
import Simulation
import Trust

extension ScalingStudy {
    /// A study holds all requests of a model in memory: about 10,000 for each of these.
    private static let maxRequestDays = 2000.0
    fileprivate static let maxExpectations = 64

    package static func decode(_ fields: ConfigurationFields) -> ScalingStudy {
        var study = decodeFederation(fields, name: fields["scaling"].label())
        study.slots = fields["slots"].integer(in: 1...10_000, default: study.slots)
        let sites = study.sites
        study.partition = fields["partition"].optional { Incident.decode($0, sites) }
        study.maintenance = fields["maintenance"].optional { Incident.decode($0, sites) }
        study.expectations = fields["expect"].list(atLeast: 1, atMost: maxExpectations) {
            Expectation.decode($0, placeholder: (.nodeHours, .oracle))
        }
        return study
    }

    /// Reads the sites, the models and their traffic.
    fileprivate static func decodeFederation(_ fields: ConfigurationFields, name: String) -> ScalingStudy {
        let names = UniqueNames()
        var study = ScalingStudy(
            name: name, sites: fields["sites"].list(atLeast: 1, atMost: 64) { Site.decode($0, names) })
        _ = fields["description"].string(length: 1...4096)
        study.hours = fields["hours"].number(in: 1...336, default: study.hours)
        study.models = fields["models"].integer(in: 1...1000, default: study.models)
        study.night = fields["night"].number(in: 0...1, default: study.night)
        let sites = study.sites
        study.rush = fields["rush"].optional { Incident.decode($0, sites, isRush: true) }
        if case let peak = sites.reduce(study.rush?.requests ?? 0, { $0 + $1.peak }),
            peak * study.hours / 24 > maxRequestDays
        {
            fields["sites"].fail(
                "found peaks of \(Int(peak)) requests in all; allowed for these hours: \(Int(maxRequestDays * 24 / study.hours))"
            )
        }
        return study
    }
}

extension SharingStudy {
    package static func decode(_ fields: ConfigurationFields) -> SharingStudy {
        var study = SharingStudy(ScalingStudy.decodeFederation(fields, name: fields["sharing"].label()))
        study.gpusPerJob = fields["gpusPerJob"].integer(in: 1...SharedJobSettings.maxGPUs, default: study.gpusPerJob)
        let largest = Double(study.gpusPerJob)
        study.sizes = fields["sizes"].list(atLeast: 1, atMost: 1000) { $0.number(in: 0.01...largest) }
        if fields["expect"].isPresent {
            study.expectations = fields["expect"].list(atLeast: 1, atMost: ScalingStudy.maxExpectations) {
                Expectation.decode($0, placeholder: (.nodeHours, .jobPerModel))
            }
        }
        return study
    }
}

extension PolicyLimit
where Measure: RawRepresentable<String> & CaseIterable, Policy: RawRepresentable<String> & CaseIterable {
    /// - Parameter placeholder: stands in for invalid names, which fail the file.
    fileprivate static func decode(_ cursor: ConfigurationCursor, placeholder: (measure: Measure, policy: Policy)) -> Self {
        cursor.object { fields in
            Self(
                fields["measure"].enumeration(Measure.self) ?? placeholder.measure,
                against: fields["against"].enumeration(Policy.self) ?? placeholder.policy,
                times: fields["times"].number(in: 0...1000, default: 1), plus: fields["plus"].number(in: 0...1e6, default: 0)
            )
        }
    }
}

extension ScalingStudy.Site {
    fileprivate static func decode(_ cursor: ConfigurationCursor, _ names: UniqueNames) -> Self {
        cursor.object { fields in
            var site = Self(name: fields["name"].label())
            names.claim(site.name, by: fields["name"])
            site.utcOffsetHours = fields["utcOffsetHours"].number(in: -12...14, default: 0)
            site.peak = fields["peak"].number(in: 0...10_000)
            site.maxServers = fields["maxServers"].integer(in: 1...256, default: site.maxServers)
            site.queueSeconds = fields["queueSeconds"].span(in: 0...86_400, unit: "seconds", default: site.queueSeconds)
            site.loadSeconds = fields["loadSeconds"].span(in: 1...86_400, unit: "seconds", default: site.loadSeconds)
            return site
        }
    }
}

extension ScalingStudy.Incident {
    fileprivate static func decode(_ cursor: ConfigurationCursor, _ sites: [ScalingStudy.Site], isRush: Bool = false) -> Self
    {
        cursor.object { fields in
            let name = fields["site"].label()
            let site = sites.firstIndex { $0.name == name }
            if site == nil { fields["site"].refuse(allowed: "one of the study's sites") }
            let from = fields["atHour"].number(in: 0...336)
            return Self(
                site: site ?? 0, hours: from...from + fields["hours"].number(in: 0...336),
                requests: isRush ? fields["requests"].number(in: 0...10_000) : 0)
        }
    }
}

extension TracedRequest {
    private static let maxFileBytes = 256 << 20

    /// Reads a CSV file with the columns of Azure's traces: a time such as `2023-11-16 18:15:46.68`, input tokens and output tokens.
    static func load(path: String) throws(CommandFailure) -> [TracedRequest] {
        let text = try orFail(exitCode: 2) { try PublicFile.readText(path, maximumBytes: maxFileBytes) }
        var requests: [TracedRequest] = []
        let lines = text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline)
        for (index, line) in lines.enumerated() where !line.allSatisfy(\.isWhitespace) {
            let cells = line.split(separator: ",").map { String($0.filter { $0 != "\"" }) }
            let numbers = cells.dropFirst().compactMap { UInt32($0.filter { $0 != " " }) }
            if numbers.count == 2, let at = Timestamp.milliseconds(cells[0]) ?? Timestamp.milliseconds(cells[0] + "Z") {
                requests.append(
                    TracedRequest(
                        at: Double(at) / 1000, inputTokens: Double(numbers[0]), outputTokens: Double(max(numbers[1], 1))))
            } else if index > 0 {
                throw CommandFailure(
                    exitCode: 2,
                    message:
                        "\(path):\(index + 1): found \(Quoting.excerpt(String(line))); allowed: TIME,INPUT TOKENS,OUTPUT TOKENS"
                )
            }
        }
        requests.sort { $0.at < $1.at }
        guard requests.count >= 100, requests.first?.at != requests.last?.at else {
            throw CommandFailure(
                exitCode: 2, message: "\(path): found \(requests.count) requests; allowed: at least 100, at different times")
        }
        return requests
    }
}
