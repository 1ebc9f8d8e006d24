import Base
import Testing

@Suite struct TimestampTests {
    @Test(arguments: [(1_794_000_000, "2026-11-06T21:20:00Z"), (-1, "1969-12-31T23:59:59Z"), (.max, "9999-12-31T23:59:59Z")])
    func toTheSecond(seconds: Int, text: String) { #expect(Timestamp.text(seconds: seconds) == text) }

    @Test(arguments: [
        (UInt64(0), "1970-01-01T00:00:00.000Z"), (951_827_696_007, "2000-02-29T12:34:56.007Z"),
        (1_764_083_176_123, "2025-11-25T15:06:16.123Z"), (4_107_542_399_999, "2100-02-28T23:59:59.999Z"),
        (253_402_300_799_999, "9999-12-31T23:59:59.999Z"),
    ])
    func knownValues(_ milliseconds: UInt64, _ text: String) {
        #expect(Timestamp.text(milliseconds: milliseconds) == text)
        #expect(Timestamp.milliseconds(text) == milliseconds)
    }

    @Test func roundTrips() {
        for moment in stride(from: UInt64(0), to: 253_402_300_800_000, by: 12_670_115_047) {
            #expect(Timestamp.milliseconds(Timestamp.text(milliseconds: moment)) == moment)
        }
        #expect(Timestamp.text(milliseconds: .max) == "9999-12-31T23:59:59.999Z")
    }

    @Test(arguments: [
        "2026-11-25T15:03:00+01:00", "2026-11-25T19:33:00.000000+05:30", "2026-11-24T23:03:00-15:00",
        "2026-11-25T15:03:00+0100",
        "2026-11-25T15:03:00 01:00", "2026-11-25t14:03:00z", "2026-11-25 14:03:00-00:00", "2026-11-25T14:02:60Z",
    ])
    func otherSpellingsOfOneMoment(_ text: String) {
        #expect(Timestamp.milliseconds(text).map { Timestamp.text(milliseconds: $0) } == "2026-11-25T14:03:00.000Z")
    }

    @Test(arguments: [
        ("Mon Dec  7 10:00:00 2026", Int?.some(1_796_637_600)), ("Mon Feb 30 10:00:00 2026", nil),
        ("Mon Dec  7 10:00:00 2026 UTC", nil), ("Mon Dec  7 10:00:00 2026\0", nil),
    ])
    func ctime(_ text: String, _ seconds: Int?) { #expect(Timestamp.seconds(ctime: text) == seconds) }

    @Test func fractionsOfAnyLength() {
        #expect(Timestamp.milliseconds("1970-01-01T00:00:01Z") == 1000)
        #expect(Timestamp.milliseconds("1970-01-01T00:00:01.5Z") == 1500)
        #expect(Timestamp.milliseconds("1970-01-01T00:00:01.123456789Z") == 1123)
    }

    @Test(arguments: [
        "", "Z", "now", "2026-11-25", "2026-11-25T14:03:00", "2026-11-25T14:03:00+1", "2026-11-25T14:03:00+24:00",
        "2026-13-01T00:00:00Z",
        "2025-02-29T00:00:00Z", "2026-11-25T24:00:00Z", "2026-11-25T14:60:00Z", "2026-11-25T14:03:61Z",
        "1969-12-31T23:59:59Z",
        "2026-11-25T14:03:00.Z", "2026-11-25T14:03:00.x1Z", "2026-11-25_14:03:00Z", "2026-11-00T14:03:00Z",
        "+026-11-25T14:03:00Z", "2026-11-25T14:03:00.1.2Z", "2026-11-25T14:03:00Z+01:00",
    ])
    func rejectsOtherFormats(_ text: String) { #expect(Timestamp.milliseconds(text) == nil) }
}
