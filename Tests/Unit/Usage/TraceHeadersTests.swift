import Foundation
import Testing
import Trust

@testable import Usage

@Suite("Trace export headers")
struct TraceHeadersTests {
    private func read(_ text: String) throws -> [String] {
        let path = NSTemporaryDirectory() + "trace-headers-\(UUID().uuidString)"
        defer { try? FileManager.default.removeItem(atPath: path) }
        try SecretFile.write(path, Array(text.utf8))
        return try TraceHeaders(file: path).fields.map { "\($0.name)=\($0.value)" }
    }

    @Test("Reads one header per line")
    func valid() throws {
        #expect(
            try read("Authorization: Basic a:b\n\nX-Scope-OrgID:tenant\r\n") == [
                "Authorization=Basic a:b", "X-Scope-OrgID=tenant",
            ])
        #expect(try TraceHeaders(file: nil).fields.isEmpty)
    }

    @Test(
        "The error for an invalid line does not reveal its contents",
        arguments: ["secret", "a: 1\nsecret\n", "a b: secret", "a:"])
    func invalid(text: String) {
        let error = #expect(throws: TrustError.self) { try read(text) }
        #expect(error.map { "\($0)".contains("Name: value") && !"\($0)".contains("secret") } == true)
    }

    @Test("Too many lines are rejected")
    func limit() {
        let line = "a: 1\n"
        #expect(throws: Never.self) { try read(String(repeating: line, count: TraceHeaders.maxLines)) }
        #expect(throws: TrustError.self) { try read(String(repeating: line, count: TraceHeaders.maxLines + 1)) }
    }
}
