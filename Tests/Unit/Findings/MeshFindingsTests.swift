import APITypes
import Base
import FoundationEssentials
import TestSupport
import Testing

@testable import Findings
@testable import OperatingSystem

/// A healthy federation. Each test changes one detail.
private let mesh = healthyTopology
private let unknown = #"{"provenance":"unknown"}"#
private let variant = """
    "startsFor":[],"kept":false,"backend":"openai","directFor":[],"aliases":[],"capabilities":[],"withdrawn":[],
    "restricted":false,"highAssurance":false,"dataClasses":[],"version":{},"repository":\(unknown),"revision":\(unknown),
    "dtype":\(unknown),"engine":\(unknown),"engineVersion":\(unknown),"provenance":{"contextTokens":"","capabilities":""}
    """
private let catalog = """
    {"at":"","models":[{"id":"m","sites":[{\(variant),"site":"a","node":"a1","state":"running"}]},
    {"id":"n","sites":[{\(variant),"site":"b","node":"b1","state":"running"}]}]}
    """
private let noProblems = #""jobProblems":[],"overdueWaits":[],"wrongClocks":[],"inOutcomes":true"#
private let health = """
    {"at":"","findings":[],"outcomes":[],"nodes":[
    {\(noProblems),"site":"a","node":"a1","clockAheadSeconds":0,"stateFreeBytes":99999999999,"heldEntries":0,"globusQueueSeconds":1},
    {\(noProblems),"site":"b","node":"b1","clockAheadSeconds":0.2,"stateFreeBytes":99999999999,"heldEntries":3}]}
    """

/// Of two members with one name, the last counts.
private func read<Value: Decodable>(_ text: String) throws -> Value {
    try JSONDecoder().decode(Value.self, from: Data(WireJSON.parse(text).json))
}

private func findings(replacing old: String = "", with new: String = "") throws -> [Finding] {
    func changed(_ text: String) -> String { old.isEmpty ? text : text.replacing(old, with: new) }
    let mesh: TopologyResponse = try read(changed(mesh))
    return MeshFindings(
        mesh: mesh, catalog: try read(changed(catalog)), health: try read(changed(health))
    ).all
}

@Suite struct MeshFindingsTests {
    @Test func healthyMeshHasNoFindings() throws { #expect(try findings().isEmpty) }

    private func waits(site: String = "a", number: Int = 120) -> String {
        """
        "overdueWaits":[{"model":"m","site":"\(site)","reason":"it is queued","requests":\(number),"waitedSeconds":\(number),
        "toldSeconds":14,"ageSeconds":\(number)}],"heldEntries"
        """
    }

    @Test func aWaitAddsUpOverNodesAndTakesTheAdviceOfAKnownCause() throws {
        let cause = #""jobProblems":[{"model":"@gpus","what":"job 7 is held","advice":"release it","waiting":["m"]}],"#
        let finding = try #require(try findings(replacing: #""heldEntries""#, with: cause + waits()).first)
        #expect(finding.what == "users of m have waited 2 min with 240 requests, and were told 14 s; at a, it is queued")
        #expect(finding.advice == "job 7 is held: release it" && finding.alert == "usersWait")
    }

    @Test(arguments: [Int.max, .min]) func aPeerMayReportAnyWait(number: Int) throws {
        #expect(try findings(replacing: #""heldEntries""#, with: waits(number: number)).count == 1)
        #expect(try findings(replacing: #""heldEntries""#, with: waits(site: "nowhere", number: number)).isEmpty)
    }

    @Test(
        "each problem is reported with advice",
        arguments: [
            (#""b1","state":"alive""#, #""b1","state":"dead""#, .fail, "node", "b/b1 is dead"),
            (#""b1","state":"alive""#, #""b1","state":"unreachable""#, .fail, "node", "b/b1 is unreachable"),
            (#""b1","state":"alive""#, #""b1","state":"suspect""#, .warn, "node", "b/b1 is slow to respond"),
            (
                #""b1","state":"alive","draining":false"#, #""b1","state":"alive","draining":true"#, .warn, "node",
                "is draining"
            ),
            (#""state":"up""#, #""state":"down""#, .fail, "link", "no link to b/b1"),
            (#""rttMilliseconds":3"#, #""rttMilliseconds":251"#, .warn, "link", "b/b1 is slow: 251.0 ms"),
            (
                #""clockAheadSeconds":0.2"#, #""problem":"no answer""#, .warn, "link",
                "b/b1 does not report its health: no answer"
            ),
            ("2026-12-23T12", "2026-12-21T11", .warn, "certificate", "of a/a1 expires in 47 h 0 min"),
            ("2026-12-23T12", "2026-12-19T23", .fail, "certificate", "of a/a1 expires in 11 h 0 min"),
            ("2026-12-23T12", "2026-12-19T11", .fail, "certificate", "has expired"),
            (
                #""b1","state":"running""#, #""b1","state":"offline","stateReason":"refused""#, .warn, "backend",
                "n is offline at b/b1: refused"
            ),
            (#""b1","state":"running""#, #""b1","state":"maintenance""#, .fail, "model", "n is available at no site"),
            (#""running":2,"waiting":0"#, #""running":2,"waiting":5"#, .warn, "model", "n is full: 5 queued"),
            (
                #""running":2,"waiting":0"#, #""running":1,"waiting":17,"waitCause":"memory""#, .warn, "model",
                "n is busy: 17 requests wait for KV memory"
            ),
            (#""clockAheadSeconds":0.2"#, #""clockAheadSeconds":-6"#, .warn, "clock", "b/b1 is 6.0 s behind"),
            (#""clockAheadSeconds":0.2"#, #""clockAheadSeconds":31"#, .fail, "clock", "b/b1 is 31.0 s ahead of"),
            (
                #""stateFreeBytes":99999999999,"heldEntries":3"#, #""stateFreeBytes":99999999"#, .warn, "disk",
                "b/b1 has 95 MiB left"
            ),
            (
                #""stateFreeBytes":99999999999,"heldEntries":3"#, #""stateFreeBytes":999999"#, .fail, "disk",
                "b/b1 has 0 MiB left"
            ),
            (#""heldEntries":3"#, #""heldEntries":1001"#, .warn, "disk", "b/b1 holds 1001 entries"),
            (#""globusQueueSeconds":1"#, #""globusQueueSeconds":31"#, .warn, "globus", "a/a1 wait 31.0 s"),
            (
                #""b1","state":"alive","draining":false,"version":"1.0""#,
                #""b1","state":"alive","draining":false,"version":"1.1""#,
                .warn, "version", "1.0 at a/a1; 1.1 at b/b1"
            ),
        ] as [(String, String, Finding.Level, String, String)])
    func reportsProblem(old: String, new: String, level: Finding.Level, name: String, what: String) throws {
        let found = try findings(replacing: old, with: new)
        let finding = try #require(found.first { $0.what.contains(what) }, "\(found)")
        #expect(finding.level == level && finding.name == name && finding.advice?.isEmpty == false)
    }

    /// The findings if both sites offer `m` and each has answered 50 requests.
    private func findingsWithFailures(failedAttempts: [Int], failedRequests: Int = 0, mesh text: String = mesh) throws
        -> [Finding]
    {
        var health: HealthResponse = try read(health)
        var catalog: CatalogResponse = try read(catalog)
        catalog.models = [.init(id: "m", sites: catalog.models.flatMap(\.sites))]
        var total = RequestCounts(model: "m")
        (total.answered, total.failures, total.users, total.reason) = (100, failedRequests, 2, "it is full")
        health.outcomes =
            [total]
            + zip(["a", "b"], failedAttempts).map { site, failed in
                var counts = RequestCounts(model: "m", site: site)
                (counts.answered, counts.failedAttempts) = (50, failed)
                return counts
            }
        return MeshFindings(mesh: try read(text), catalog: catalog, health: health).all
    }

    @Test(arguments: [([0, 50], ["b"]), ([50, 6], ["a"]), ([0, 4], []), ([50, 50], [])] as [([Int], [String])])
    func aSiteIsNamedIfItFailsMuchMoreThanOthers(failed: [Int], named: [String]) throws {
        #expect(try findingsWithFailures(failedAttempts: failed).compactMap(\.site) == named)
    }

    @Test func sortsByImpactOnUsers() throws {
        let dead = mesh.replacing(#""b1","state":"alive""#, with: #""b1","state":"dead""#)
        #expect(
            try findingsWithFailures(failedAttempts: [], failedRequests: 100, mesh: dead).map(\.alert) == [
                "requestsFail", "nodeLost",
            ])
        #expect(
            try findingsWithFailures(failedAttempts: [], failedRequests: 1, mesh: dead).map(\.alert) == ["nodeLost", nil])
    }

    @Test(arguments: [("dead", 1), ("left", 0)])
    func aLostNodeIsNamedAfterGossipHasDroppedIt(state: String, count: Int) throws {
        let history: [StateChange] = try read(
            """
            [{"at":"2026-12-19T09:00:00Z","site":"c","node":"c1","state":"\(state)","was":"alive"},
            {"at":"2026-12-19T10:00:00Z","site":"c","node":"c1","state":"gone","was":"\(state)"}]
            """)
        let found = MeshFindings(
            mesh: try read(mesh), catalog: try read(catalog), health: try read(health), history: history
        ).all
        #expect(found.count == count && found.allSatisfy { $0.site == "c" && $0.since == "2026-12-19T09:00:00Z" })
    }

    @Test func drainedSiteDoesNotCountAsAvailable() throws {
        let drained = mesh.replacing(
            #""b1","state":"alive","draining":false"#, with: #""b1","state":"alive","draining":true"#)
        #expect(
            try findingsWithFailures(failedAttempts: [], mesh: drained).map(\.what) == [
                "b/b1 is draining", "m is down to its last site, a",
            ])
    }
}
