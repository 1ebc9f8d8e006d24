import Testing

@testable import Schedulers

@Suite struct JobLogTests {
    private let attached = "loading\n\(JobLog.attachedLine)\na prompt\nmeshnode: the job ends\n"

    @Test func aFailedStartIsShownWhole() {
        var log = JobLog()
        log.update(tail: "loading\nCUDA out of memory\n", mayHaveServed: false)
        #expect(log.text(ofJobNamed: "j") == "loading\nCUDA out of memory\n")
    }

    @Test(arguments: [true, false])
    func aServersLinesEndWithItsFirstRequest(isKnownToHaveServed: Bool) {
        var log = JobLog()
        log.update(tail: attached, mayHaveServed: isKnownToHaveServed)
        #expect(log.text(ofJobNamed: "j").hasPrefix("loading\nmeshnode: the job ends\nmeshnode: the rest is only"))
    }

    @Test func theStartStaysWhenTheTailHasMovedOn() {
        var log = JobLog()
        log.update(tail: "loading\n", mayHaveServed: false)
        log.update(tail: "another prompt\n", mayHaveServed: true)
        #expect(log.text(ofJobNamed: "j").hasPrefix("loading\nmeshnode: the rest is only"))
    }
}
