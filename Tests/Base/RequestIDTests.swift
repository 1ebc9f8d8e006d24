import Testing

@testable import Base

struct RequestIDTests {
    @Test(arguments: [
        ("req_0123456789abcdef0123456789abcdef", true), ("req_0123456789ABCDEF0123456789abcdef", false), ("req_0123", false),
        ("sitebatch_0123456789abcdef0123456789", false), ("né ☃", false), ("", false),
    ])
    func anIDKeepsItsText(text: String, isNumber: Bool) {
        let id = RequestID(text)
        #expect((id.number != nil) == isNumber)
        #expect(id.description == text)
        #expect(id.withBytes { Array($0) } == Array(text.utf8))
        #expect(Array(text.utf8).withUnsafeBytes { RequestID(utf8: $0) } == id)
        #expect(id != RequestID("req_0123456789abcdef0123456789abcdee"))
    }
}
