import APITypes
import Base
import CAllocations
import Glibc
import Gossip
import LocalModels
import Routing
import Selection

/// What limits and accounts cost a request: processor time of its thread, and blocks taken from the heap. See README.md.
///
/// A thousand users in turn, each of whom asks for one model and has been there before; no other node is asked.
@main
enum LimitsBenchmark {
    static let users = 1000
    static let requests = 200_000
    static let repeats = 5
    static let now: UInt64 = 2_000_000_000_000
    static let isJSON = CommandLine.arguments.dropFirst().contains("--json")

    static func main() async {
        for argument in CommandLine.arguments.dropFirst() where argument != "--json" {
            print("unknown argument \(argument); usage: scripts/bench limits [--json]")
            exit(2)
        }
        let most = 1 << 40
        let each = QuotaRule(
            name: "users", each: .user, requestsPerMinute: most, tokensPerMinute: most, tokensPerDay: most,
            concurrentRequests: 1000)
        let project = QuotaRule(
            name: "climate", each: .project, projects: ["climate"], tokensPerDay: most)
        await report("no rule", [])
        await report("one limit", [QuotaRule(name: "users", each: .user, tokensPerMinute: most)])
        await report("five limits by two rules", [each, project])
        reportAccounts()
    }

    /// A request leaves its account behind; whoever writes them down does so in another thread, whose time is not the request's.
    private static func reportAccounts() {
        let ring = RecordRing(capacity: 1024)
        let cache = LabelCache()
        let me = NodeID(site: "site-a", node: "a1")
        var labels = (0..<users).map { user in
            RequestLabels(
                user: "u\(user)@lab.example", subject: "00000000-0000-4000-8000-\(100_000_000_000 + user)",
                project: "climate",
                model: "meta-llama/Llama-3.3-70B-Instruct",
                variant: "revision=0123456789abcdef0123456789abcdef01234567; dtype=bfloat16",
                route: .chat, entry: me, server: me, outcome: .answered, status: 200)
        }
        func leave() {
            for user in labels.indices {
                _ = ring.put(
                    RequestRecord(
                        id: RequestID(RequestNumber(high: now << 16, low: UInt64(user))), at: now,
                        labels: cache.shared(&labels[user]),
                        tokens: TokenCount(input: 500, output: 200, isEstimated: false), firstTokenMilliseconds: 40,
                        milliseconds: 900))
            }
        }
        func write() {
            var records: [RequestRecord] = []
            ring.take(into: &records)
        }
        leave()
        write()
        var times: [Double] = []
        var blocks = 0
        for _ in 0..<repeats {
            var time: UInt64 = 0
            for _ in 0..<requests / users {
                let blocksBefore = counted_allocations()
                let before = processorTime()
                leave()
                time += processorTime() - before
                blocks += Int(counted_allocations() - blocksBefore)
                write()
            }
            times.append(Double(time) / Double(requests) / 1000)
        }
        printRow("an account", times, blocks)
    }

    private static func report(_ name: String, _ rules: [QuotaRule]) async {
        let rules = QuotaRules(rules, site: "site-a", ledger: QuotaLedger())
        let asking = (0..<users).map { user in
            QuotaRequest(
                user: RequestUser(
                    UserIdentity(
                        subject: "00000000-0000-4000-8000-\(100_000_000_000 + user)", username: "u\(user)@lab.example",
                        identityProvider: "00000000-0000-4000-8000-000000000002", domain: "lab.example")),
                project: "climate", model: "meta-llama/Llama-3.3-70B-Instruct")
        }
        for request in asking { await one(request, rules) }
        var times: [Double] = []
        var blocks = 0
        for _ in 0..<repeats {
            let blocksBefore = counted_allocations()
            let before = processorTime()
            for index in 0..<requests { await one(asking[index % users], rules) }
            times.append(Double(processorTime() - before) / Double(requests) / 1000)
            blocks += Int(counted_allocations() - blocksBefore)
        }
        printRow(name, times, blocks)
    }

    /// - Parameters:
    ///   - times: microseconds a request, of each repeat.
    ///   - blocks: of all repeats together.
    private static func printRow(_ what: String, _ times: [Double], _ blocks: Int) {
        let times = times.sorted()
        let perRequest = Double(blocks) / Double(requests * repeats)
        if isJSON {
            print(
                #"{"what":"\#(what)","users":\#(users),"microseconds":\#(rounded(times[repeats / 2])),"least":\#(rounded(times[0])),"#
                    + #""blocks":\#(rounded(perRequest))}"#)
        } else {
            print(
                "\(what): \(rounded(times[repeats / 2])) µs (\(rounded(times[0]))–\(rounded(times[repeats - 1]))), "
                    + "\(rounded(perRequest)) blocks a request")
        }
    }

    /// All that limits do for one request: what it takes, what its answer tells of that, and what it really took.
    private static func one(_ request: QuotaRequest, _ rules: QuotaRules) async {
        do throws(QuotaRefusal) {
            guard
                let reservation = try await rules.take(
                    request, TokenEstimate(expected: 1500, minimum: 500), now: now, deadline: .max)
            else { return }
            _ = reservation.appliedQuotas
            reservation.settle(700)
        } catch {
            print("a request was refused: \(error.message)")
            exit(1)
        }
    }

    /// Nanoseconds of this thread.
    private static func processorTime() -> UInt64 {
        var time = timespec()
        clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time)
        return UInt64(time.tv_sec) * 1_000_000_000 + UInt64(time.tv_nsec)
    }

    private static func rounded(_ value: Double) -> Double { (value * 100).rounded() / 100 }
}
