import Base
import Dialects
import Transport

/// Makes a `compaction` item the only output of a response that holds a summary. A response without one ends as it is.
final class TriggeredCompaction: ResponseRewriter {
    /// The number of the next event.
    private var sequence: Int64 = 0

    func workingMemory(for input: UnsafeRawBufferPointer) -> Int { 2 * WireJSON.workingMemory(for: input) }

    func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        guard status == 200, let response = try? WireJSON.parse(body, limits: ParseLimits(bytes: body.count)),
            let item = Compaction.item(for: response)
        else { return body }
        return response.with("output", .list([item])).json
    }

    func rewrite(events bytes: UnsafeRawBufferPointer, into output: inout [UInt8]) {
        var events = EventData(bytes)
        while let next = events.next() {
            guard let data = next.data, let event = try? WireJSON.parse(data, limits: ParseLimits(bytes: data.count)) else {
                output += next.bytes
                continue
            }
            if let response = event["response"], let item = Compaction.item(for: response) {
                for type in ["response.output_item.added", "response.output_item.done"] {
                    write(.members(["type": .string(type), "output_index": .integer(0), "item": item]), to: &output)
                }
                write(event.with("response", response.with("output", .list([item]))), to: &output)
            } else if event["output_index"] == nil {
                write(event, to: &output)
            }
        }
    }

    private func write(_ event: WireValue, to output: inout [UInt8]) {
        output += "event: \(event["type"]?.text ?? "error")\ndata: ".utf8
        output += event.with("sequence_number", .integer(sequence)).json
        output += "\n\n".utf8
        sequence += 1
    }
}
