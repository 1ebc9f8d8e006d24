import Testing

@testable import Base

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
    func noOtherByteIsTaken(place: Int) {
        let good = Array(RequestNumber(high: 0x0123_4567_89AB_CDEF, low: 0).text.utf8)
        let allowed = place < 4 ? [good[place]] : Array("0123456789abcdef".utf8)
        let taken = (UInt8.min...127).filter { byte in
            var bytes = good
            bytes[place] = byte
            return RequestNumber(String(decoding: bytes, as: UTF8.self)) != nil
        }
        #expect(taken == allowed)
    }

    @Test(arguments: ["", "req_", "req_" + String(repeating: "0", count: 33), "req_" + String(repeating: "é", count: 16)])
    func otherTextsAreNone(text: String) { #expect(RequestNumber(text) == nil) }
}
