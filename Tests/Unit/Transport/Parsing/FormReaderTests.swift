import Testing

@testable import Transport

private func events(_ text: String, chunkBytes: Int) throws -> [FormReader.Event] {
    var reader = FormReader(boundary: "b")
    var found: [FormReader.Event] = []
    let bytes = Array(text.utf8)
    for start in stride(from: 0, to: bytes.count, by: chunkBytes) {
        bytes[start..<min(start + chunkBytes, bytes.count)].withUnsafeBytes { reader.add($0) }
        while let event = try reader.next() {
            if case .content(let more) = event, case .content(let before)? = found.last {
                found[found.count - 1] = .content(before + more)
            } else {
                found.append(event)
            }
        }
    }
    return found
}

@Suite struct FormReaderTests {
    private static let form =
        "--b\r\nContent-Disposition: form-data; name=\"purpose\"\r\n\r\nbatch\r\n--b\r\n"
        + "Content-Disposition: form-data; name=\"file\"; filename=\"a;\\\"b%22.jsonl\"\r\nContent-Type: x/y\r\n\r\n"
        + "one\r\n--other\r\n\r\n--b\r\ncontent-disposition: form-data; name=empty\r\n\r\n\r\n--b--\r\n"

    @Test(arguments: [1, 2, 3, 5, 17, 1000])
    func parsesAFormInChunksOfAnySize(_ chunkBytes: Int) throws {
        #expect(
            try events(Self.form, chunkBytes: chunkBytes) == [
                .part(name: "purpose", fileName: nil), .content(Array("batch".utf8)), .partEnd,
                .part(name: "file", fileName: "a;\"b\".jsonl"), .content(Array("one\r\n--other\r\n".utf8)), .partEnd,
                .part(name: "empty", fileName: nil), .partEnd, .end,
            ])
    }

    @Test(arguments: [
        "--bX\r\n", "--b\r\n\r\n\r\nno name\r\n--b--", "--b\r\nContent-Disposition: form-data; name=a; name=b\r\n\r\n",
        "--b\r\n" + String(repeating: "x", count: 9000),
        String(repeating: "--b\r\nContent-Disposition: form-data; name=a\r\n\r\n\r\n", count: 300),
    ])
    func rejectsMalformedForms(_ text: String) {
        #expect(throws: HTTPSyntaxError.self) { try events(text, chunkBytes: 4096) }
    }

    @Test(arguments: [1, 100_000])
    func theLimitOfAHeadDoesNotDependOnChunks(_ chunkBytes: Int) throws {
        func form(headBytes: Int) -> String {
            let start = "\r\nContent-Disposition: form-data; name=a\r\nX: "
            return "--b" + start + String(repeating: "x", count: headBytes - start.utf8.count) + "\r\n\r\n\r\n--b--"
        }
        let limit = InferenceBody.maxPartHeadBytes
        #expect(try events(form(headBytes: limit), chunkBytes: chunkBytes).last == .end)
        #expect(throws: HTTPSyntaxError.self) { try events(form(headBytes: limit + 1), chunkBytes: chunkBytes) }
    }

    @Test func aTruncatedFormHasNoEnd() throws {
        #expect(try events(String(Self.form.dropLast(10)), chunkBytes: 50).last != .end)
    }
}
