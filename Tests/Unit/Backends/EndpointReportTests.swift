import Base
import Globus
import Gossip
import Testing

@testable import Backends
@testable import Routing

/// Parsing the result of `status.py`.
@Suite struct EndpointReportTests {
    private func read(_ json: String) throws -> [String: EndpointAssessment.Report] {
        EndpointMonitor.read(try WireJSON.parse(json))
    }

    @Test func parsesModels() throws {
        let found = try read(
            #"{"version":1,"models":[{"id":"a","state":"queued","etaSeconds":90,"reason":"Held"},{"id":"b","state":"running","#
                + #""walltimeRemainingSeconds":3600.5}]}"#)
        #expect(found["a"]?.state == .queued)
        #expect(found["a"]?.etaSeconds == 90)
        #expect(found["a"]?.reason == "Held")
        #expect(found["b"]?.walltimeRemainingSeconds == 3600.5)
    }

    /// Two models share a job of three nodes, and one of them is not this node's.
    @Test func parsesJobUsage() throws {
        let jobs = #"""
            {"jobs":[{"id":"7.pbs","nodes":3,"elapsedSeconds":60,"models":["big","other"]},
            {"id":"8.pbs","nodes":null,"elapsedSeconds":60,"models":["big"]},{"id":"9.pbs","nodes":1,"elapsedSeconds":null,"models":["big"]},
            {"id":5,"nodes":1,"elapsedSeconds":1,"models":["big"]},{"id":"x","nodes":-1,"elapsedSeconds":1,"models":["big"]},"no job"]}
            """#
        let found = ScheduledJob.read(try WireJSON.parse(jobs)) { $0 == "big" ? "ours" : nil }
        #expect(found == [ScheduledJob(id: "7.pbs", model: "ours", nodes: 1.5, elapsedSeconds: 60)])
    }

    @Test(arguments: [
        "[]", "{}", #"{"models":7}"#, #"{"models":[7,{"id":5,"state":"running"},{"id":"x","state":"dancing"},{"id":"x"}]}"#,
    ])
    func invalidReportIsEmpty(_ json: String) throws {
        #expect(try read(json).isEmpty)
    }

    @Test func absurdNumbersAndTextsAreBounded() throws {
        let many = (0..<1000).map { #"{"id":"m\#($0)","state":"running"}"# }.joined(separator: ",")
        #expect(try read(#"{"models":[\#(many)]}"#).count == 256)
        let long = String(repeating: "x", count: 10_000)
        let found = try read(#"{"models":[{"id":"a","state":"failed","etaSeconds":-1e300,"reason":"\#(long)"}]}"#)
        #expect(found["a"]?.etaSeconds == 0)
        #expect(found["a"]?.reason?.count == 200)
    }
}
