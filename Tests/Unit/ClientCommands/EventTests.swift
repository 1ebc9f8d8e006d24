import Base
import CommandLine
import Testing

@testable import ClientCommands

private let stream =
    ":\n\nid: 7\nevent: node\ndata: {\"at\":\"2026-12-19T12:00:00Z\",\"site\":\"a\",\"node\":\"a1\",\"state\":\"dead\",\"was\":\"alive\"}\n\n"
    + ": 3 left out\n\nid: 11\r\nevent: route\r\ndata: {\"requestId\":\"req_1\",\"model\":\"m\",\"site\":null,\"outcome\":\"failed: x\"}\r\n\r\n"

@Suite struct EventTests {
    @Test("events are reassembled from chunks of any size", arguments: [1, 2, 7, 4096])
    func chunks(size: Int) throws {
        var parser = EventParser()
        var events: [NodeEvent] = []
        let bytes = Array(stream.utf8)
        for start in stride(from: 0, to: bytes.count, by: size) {
            let completed = parser.take(bytes[start..<min(start + size, bytes.count)])
            events += try #require(completed)
        }
        #expect(
            events.map(\.id) == [7, nil, 11] && events.map(\.droppedCount) == [0, 3, 0]
                && events.map(\.kind) == ["node", "", "route"])
        #expect(events[0].text(.plain) == "2026-12-19T12:00:00Z  node        a/a1 is dead, it was alive")
        #expect(events[1].text(.plain) == "3 more, not shown" && events[1].json == #"{"leftOut":3}"#)
        #expect(events[2].text(.plain) == "-  route       req_1 for m: failed: x")
        #expect(events[2].json.hasPrefix(#"{"id":11,"event":"route","data":{"requestId""#))
    }

    @Test func rejectsAnOverlongLine() {
        var parser = EventParser()
        #expect(parser.take(repeatElement(65, count: EventParser.maxLineBytes)) == [])
        #expect(parser.take([65]) == nil)
    }

    @Test func filtersByKindAndTime() throws {
        let node = NodeEvent(id: 1, kind: "node", data: #"{"at":"2026-12-19T12:00:00Z"}"#)
        let noon = try #require(Timestamp.seconds("2026-12-19T12:00:00Z"))
        #expect(EventFilter().matches(node) && EventFilter(kinds: ["node"], since: noon).matches(node))
        #expect(!EventFilter(kinds: ["route"]).matches(node) && !EventFilter(since: noon + 1).matches(node))
        #expect(!EventFilter(since: 0).matches(NodeEvent(id: 2, kind: "node", data: "{}")))
    }

    @Test func stripsControlCharacters() {
        let event = NodeEvent(id: 1, kind: "model", data: #"{"model":"\u001b[2J","site":"a","node":"b","state":"\u009b2J"}"#)
        #expect(!event.text(.plain).unicodeScalars.contains { $0.value == 0x1B || $0.value == 0x9B })
    }
}
