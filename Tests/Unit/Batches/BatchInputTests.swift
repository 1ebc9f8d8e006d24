import APITypes
import LocalModels
import Storage
import Testing

@testable import Batches

private func line(
    _ id: String, url: String = "/v1/chat/completions", model: String = "m", method: String = "POST",
    body: String = #","messages":[]"#
) -> String {
    #"{"custom_id":"\#(id)","method":"\#(method)","url":"\#(url)","body":{"model":"\#(model)"\#(body)}}"#
}

private let limits = BatchInput.Limits(lines: 4, lineBytes: 200)

/// Validates input that arrives in chunks of the given size.
private func read(_ bytes: [UInt8], chunkSize: Int, _ limits: BatchInput.Limits = limits) -> (
    BatchInput, [BatchInput.Position]
) {
    var input = BatchInput(limits)
    var positions: [BatchInput.Position] = []
    for start in stride(from: 0, to: bytes.count, by: chunkSize) {
        bytes[start..<min(start + chunkSize, bytes.count)].withUnsafeBytes {
            input.consume($0) { position, _, _ in positions.append(position) }
        }
    }
    input.finish { position, _, _ in positions.append(position) }
    return (input, positions)
}

@Suite struct BatchInputTests {
    /// Positions do not depend on the chunk size or the line ending.
    @Test(arguments: ["\n", "\r\n"], [1, 7, 64, 10_000])
    func findsThePositionOfEachRequest(_ end: String, _ chunkSize: Int) {
        let text = "\u{FEFF}" + [line("a"), "", line("b"), line("ü")].joined(separator: end)
        let (input, positions) = read(Array(text.utf8), chunkSize: chunkSize)
        #expect(input.faults.isEmpty && input.count == 3 && input.models == ["m"] && input.route == .chat)
        #expect(positions.map(\.line) == [1, 3, 4])
        #expect(
            positions.map { String(decoding: Array(text.utf8)[$0.bytes], as: UTF8.self) } == [
                line("a"), line("b"), line("ü"),
            ])
    }

    @Test(arguments: [
        ("no JSON", "invalid_json_line"), ("[]", "invalid_json_line"), (line("a"), "duplicate_custom_id"),
        (line("\\u0061"), "duplicate_custom_id"), (line("b", model: "n"), "mismatched_model"),
        (line("b", url: "/v1/completions", body: #","prompt":"x""#), "mismatched_url"),
        (line("b", method: "GET"), "invalid_method"),
        (line("b", url: "/v1/models"), "invalid_url"), (line("b", body: ""), "missing_required_parameter"),
        (line("b", body: #","messages":[],"stream":true"#), "invalid_value"), (line(""), "duplicate_field"),
        (#"{"method":"POST"}"#, "missing_required_parameter"), (line(String(repeating: "x", count: 200)), "line_too_long"),
    ])
    func reportsAnErrorWithItsLineNumber(_ bad: String, _ code: String) {
        for chunkSize in [3, 10_000] {
            let (input, positions) = read(Array("\(line("a"))\n\(bad)\n\(line("c"))\n".utf8), chunkSize: chunkSize)
            #expect(input.faults.map(\.code) == [code] && input.faults.map(\.line) == [2])
            #expect(positions.map(\.line) == [1, 3])
        }
    }

    /// The error is reported once, whatever the array's layout and length.
    @Test(arguments: ["[\n%,\n%\n]", "[%,%]", " [ %]", "\u{FEFF}[\r\n%]"], [3, 10_000])
    func rejectsAJSONArray(_ layout: String, _ chunkSize: Int) {
        let (input, positions) = read(Array(layout.replacing("%", with: line("a")).utf8), chunkSize: chunkSize)
        #expect(input.faults.map(\.code) == ["json_array"] && input.faults.map(\.line) == [1])
        #expect(positions.isEmpty)
    }

    @Test func aMismatchedURLErrorNamesBothURLs() {
        let other = line("b", url: "/v1/completions", body: #","prompt":"x""#)
        let fault = read(Array("\(line("a"))\n\(other)".utf8), chunkSize: 100).0.faults.first
        #expect(fault?.line == 2)
        #expect(
            fault?.message.contains("/v1/completions") == true && fault?.message.contains("/v1/chat/completions") == true)
    }

    @Test(arguments: [
        "/v1/chat/completions/", "/chat/completions", "https://api.openai.com/v1/chat/completions",
        "/openai/v1/chat/completions",
    ])
    func acceptsURLVariants(_ url: String) {
        #expect(read(Array(line("a", url: url).utf8), chunkSize: 100).0.route == .chat)
    }

    @Test func limitsRequestsAndErrors() {
        let text = (0..<6).map { line("\($0)") }.joined(separator: "\n")
        let (input, positions) = read(Array(text.utf8), chunkSize: 100)
        #expect(positions.count == 4)
        #expect(input.faults.map(\.code) == ["too_many_requests"] && input.faults.map(\.line) == [5])
        #expect(read([], chunkSize: 1).0.faults.map(\.code) == ["empty_file"])
        let allInvalid = read(Array(String(repeating: "{x\n", count: 5000).utf8), chunkSize: 100).0
        let table = read(Array(String(repeating: "a,b\n", count: 5000).utf8), chunkSize: 100).0
        #expect(table.faults.map(\.code) == ["not_jsonl"])
        #expect(allInvalid.faults.count == BatchInput.maxReportedFaults)
    }

    @Test func groupsPromptsWithACommonPrefix() {
        func prompt(_ system: Character, _ id: Int) -> String {
            line(
                "\(id)",
                body: #","messages":[{"role":"system","content":"\#(String(repeating: system, count: 400))\#(id)"}]"#)
        }
        let lines = [prompt("x", 1), prompt("y", 2), line("3"), prompt("x", 4), prompt("y", 5)]
        var input = BatchInput(BatchInput.Limits(lines: 9, lineBytes: 1000))
        var plan = BatchPlan()
        Array(lines.joined(separator: "\n").utf8).withUnsafeBytes { input.consume($0) { plan.add($0, $1, $2) } }
        input.finish { plan.add($0, $1, $2) }
        #expect(plan.ordered().map(\.line) == [1, 4, 2, 5, 3])
    }
}

@Suite struct BatchParameterTests {
    @Test(
        arguments: [
            ("24h", 86_400), ("90s", 90), ("15m", 900), ("30d", 2_592_000), ("31d", nil), ("0h", nil), ("h", nil),
            ("24", nil),
            ("+1h", nil), ("99999999999999999999d", nil),
        ] as [(String, UInt64?)])
    func windows(_ text: String, _ seconds: UInt64?) { #expect(CreateBatchRequest.seconds(text) == seconds) }

    @Test(
        arguments: [
            (nil, .whole), ("bytes=0-3", .part(0..<4)), ("bytes=4-", .part(4..<10)), ("bytes=-3", .part(7..<10)),
            ("bytes=2-99", .part(2..<10)), ("bytes=10-", .unsatisfiable), ("bytes=-0", .unsatisfiable),
            ("bytes=5-2", .whole),
            ("bytes=0-1,3-4", .whole), ("items=0-1", .whole), ("bytes=-", .whole), ("bytes=99999999999999999999-", .whole),
        ] as [(String?, ByteRange)])
    func ranges(_ field: String?, _ range: ByteRange) { #expect(ByteRange.parse(field, of: 10) == range) }
}
