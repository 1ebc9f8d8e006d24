import Testing
import Transport

/// RFC 9110 §10.2.3, with the three formats of §5.6.7.
@Suite struct RetryAfterTests {
    @Test(arguments: [
        ("120", Int?.some(120)), ("0.2", 1), ("Sun, 06 Nov 1994 08:49:37 GMT", 77), ("Sunday, 06-Nov-94 08:49:37 GMT", 77),
        ("Sun Nov  6 08:49:37 1994", 77), ("Sun, 06 Nov 1994 08:48:00 GMT", -20), ("", nil), ("soon", nil), ("inf", nil),
    ])
    func seconds(_ text: String, _ expected: Int?) {
        #expect(RetryAfter.seconds(text, nowSeconds: 784_111_700) == expected)
    }
}
