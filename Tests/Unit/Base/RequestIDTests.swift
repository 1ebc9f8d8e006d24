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

@Suite struct RequestNumberTests {
    private func digits(_ word: UInt64) -> String {
        let text = String(word, radix: 16)
        return String(repeating: "0", count: 16 - text.count) + text
    }

    @Test(arguments: [0, 1, 0x0123_4567_89AB_CDEF, 0xFEDC_BA98_7654_3210, .max] as [UInt64])
    func isWrittenAndReadInHexadecimal(word: UInt64) {
        let number = RequestNumber(high: word, low: ~word)
        #expect(number.text == "req_" + digits(word) + digits(~word))
        #expect(RequestNumber(number.text) == number)
    }

    @Test(arguments: 0..<36)
    func rejectsAnyOtherByte(index: Int) {
        let good = Array(RequestNumber(high: 0x0123_4567_89AB_CDEF, low: 0).text.utf8)
        let allowed = index < 4 ? [good[index]] : Array("0123456789abcdef".utf8)
        let accepted = (UInt8.min...127).filter { byte in
            var bytes = good
            bytes[index] = byte
            return RequestNumber(String(decoding: bytes, as: UTF8.self)) != nil
        }
        #expect(accepted == allowed)
    }

    @Test(arguments: ["", "req_", "req_" + String(repeating: "0", count: 33), "req_" + String(repeating: "é", count: 16)])
    func rejectsOtherFormats(text: String) { #expect(RequestNumber(text) == nil) }
}
