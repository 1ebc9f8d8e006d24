import Routing
import Storage
import Transport

/// Sends lines of a batch, one after the other, as long as sites take them. As many lanes as there is room for run at once.
struct BatchLane: Sendable {
    let job: BatchJob
    let run: BatchRun
    let desk: BatchDesk
    let api: NodeAPI
    let caller: BatchCaller

    /// Results of a moment go to the disk together.
    private static let writingNanoseconds: UInt64 = 20_000_000

    func run(_ context: WorkerContext) async {
        while true {
            switch run.next(now: context.loop.now) {
            case .end: return run.end()
            case .read(let places):
                await read(places, context)
                // Those that found nothing have ended.
                while run.begin(now: context.loop.now) { desk.nextWorker().spawn { await self.run($0) } }
            case .send(let work, let standsInLine):
                await send(work, standsInLine: standsInLine, context)
                if run.begin(now: context.loop.now) { desk.nextWorker().spawn { await self.run($0) } }
            }
        }
    }

    private func read(_ places: [BatchInput.Place], _ context: WorkerContext) async {
        do throws(StorageError) {
            let texts = try await desk.shelf.input(job.id, places.map(\.bytes))
            run.ready(places, texts, now: context.loop.now)
        } catch {
            api.control.log(.warning, "lines of \(job.id) cannot be read just now: \(error.message)")
            run.ready(places, nil, now: context.loop.now)
        }
    }

    private func send(_ work: BatchRun.Work, standsInLine: Bool, _ context: WorkerContext) async {
        var verdict = LineVerdict.broken
        var result: (BatchRecord, [UInt8])?
        do throws(BatchFault) {
            let line = try BatchLine(work.text)
            let customID = work.text[line.customID]
            do throws(TransportError) {
                let answer = try await caller.answer(
                    line, work.text, standsInLine: standsInLine, isLastTry: !run.mayTryAgain(work), on: context
                ) {
                    [run] in run.isWanted(work)
                }
                verdict = answer.verdict
                if verdict == .broken, !run.mayTryAgain(work) { verdict = .failed }
                if verdict == .answered || verdict == .failed {
                    result = answer.result(line: work.place.line, customID: customID, tag: job.tag)
                }
            } catch {
                if !run.isStopped, !run.mayTryAgain(work) {
                    verdict = .failed
                    result = LineAnswer.result(
                        line: work.place.line, customID: customID, tag: job.tag, code: "request_failed", error.message)
                }
            }
        } catch {
            // It was read differently before: the file was changed under us.
            verdict = .failed
            result = LineAnswer.result(
                line: work.place.line, customID: Array("null".utf8), tag: job.tag, code: error.code, error.message)
        }
        if run.settle(work, verdict, stoodInLine: standsInLine, result, now: context.loop.now) {
            desk.nextWorker().spawn { await write($0) }
        }
    }

    /// Brings results to the disk, until there are none.
    private func write(_ context: WorkerContext) async {
        let alarm = Alarm(loop: context.loop)
        await alarm.sleep(nanoseconds: Self.writingNanoseconds)
        while let results = run.results() {
            var isTold = false
            while true {
                do throws(StorageError) {
                    try await desk.shelf.commit(job.id, output: results.output, errors: results.errors)
                    run.written(results)
                    break
                } catch {
                    // Nobody's any more, or to be run again after the next start.
                    guard error.code != .taken, !job.isLeft else {
                        run.stop(isTaken: true)
                        break
                    }
                    if !isTold { api.control.log(.warning, "results of \(job.id) wait: \(error.message)") }
                    isTold = true
                    await alarm.sleep(nanoseconds: 1_000_000_000)
                }
            }
            await alarm.sleep(nanoseconds: Self.writingNanoseconds)
        }
    }
}
