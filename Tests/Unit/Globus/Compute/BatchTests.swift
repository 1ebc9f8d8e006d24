import Testing

@testable import Globus

/// Batch jobs write files, so they must never run twice, and they outlive the process that submitted them.
struct BatchTests {
    private func batchRequest() -> ComputeTaskRequest {
        var request = ComputeTaskRequest.test(deadlineSeconds: 86_400)
        request.isBatch = true
        return request
    }

    @Test func lostWorkerOrConnectionCausesNoResubmission() {
        var service = VirtualService()
        service.report = { _, age in age > 5 ? .failed("WorkerLost", isWorkerLost: true) : .pending }
        service.onSubmit = { index, _ in index == 1 ? CallFailure(kind: .transit(mayHaveArrived: true)) : nil }
        service.at(0, .task(batchRequest()))
        service.at(100, .task(batchRequest()))
        service.run(seconds: 300)
        #expect(service.submits.count == 2)
        #expect(service.outcomes[1] == [.failed("WorkerLost", .init())])
        guard case .lost? = service.outcomes[2]?.first else {
            Issue.record("\(service.outcomes)")
            return
        }
        #expect(service.isEmpty)
    }

    @Test func undeliveredSubmitIsRetried() {
        var service = VirtualService()
        service.onSubmit = { index, _ in index == 0 ? CallFailure(kind: .transit(mayHaveArrived: false)) : nil }
        service.at(0, .task(batchRequest()))
        service.run(seconds: 60)
        #expect(service.submits.count == 2 && service.outcomes[1]?.count == 1)
    }

    @Test func batchIsPolledRarelyAndReportedRunningOnce() {
        var service = VirtualService()
        service.report = { _, age in age > 7200 ? .succeeded("11\n1") : age > 60 ? .running : .pending }
        service.at(0, .task(batchRequest()))
        service.run(seconds: 7100)
        #expect(service.running == [1])
        #expect(service.polls.count < 350)
        service.run(seconds: 200)
        #expect(service.outcomes == [1: [.result("11\n1", .init())]])
    }

    @Test func batchOfAnEarlierRunIsAdopted() throws {
        var machine = ComputeMachine(settings: ComputeSettings(), seed: 1)
        let start: UInt64 = 1_000_000_000_000
        let found = machine.onAdopted("t7", endpoint: "e1", deadlineSeconds: 60, now: start)
        let adopted = try #require(found)
        guard case .poll(let request, ["t7"])? = adopted.1.first else {
            Issue.record("\(adopted)")
            return
        }
        let again = machine.onAdopted("t7", endpoint: "e1", deadlineSeconds: 60, now: start)
        #expect(again == nil)
        let directives = machine.onPolled(request, [TaskReport(id: "t7", state: .succeeded("11\n1"))], now: start + 1)
        #expect(directives == [.finish(task: adopted.number, .result("11\n1", .init()))])
        #expect(machine.tasks.isEmpty && machine.numbersByID.isEmpty && machine.endpoints["e1"]?.outstanding == 0)
    }
}
