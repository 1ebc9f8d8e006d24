import Base
import Gossip
import LocalModels
import Transport

/// A model's load at the time of a response (`slots=4; running=3; waiting=0`), sent over the authenticated link.
struct LoadReport: Equatable {
    var slots: Int
    var running: Int
    var waiting: Int

    init(slots: Int, running: Int, waiting: Int) {
        self.slots = slots
        self.running = running
        self.waiting = waiting
    }

    /// Returns nil unless the text has exactly this format, with numbers below one million.
    init?(_ bytes: UnsafeRawBufferPointer) {
        var position = 0
        func number(after name: StaticString) -> Int? {
            guard bytes.count - position > name.utf8CodeUnitCount else { return nil }
            for index in 0..<name.utf8CodeUnitCount where bytes[position + index] != name.utf8Start[index] { return nil }
            position += name.utf8CodeUnitCount
            var value = 0
            let start = position
            while position < bytes.count, bytes[position] >= 48, bytes[position] <= 57, position - start < 6 {
                value = value * 10 + Int(bytes[position] - 48)
                position += 1
            }
            return position > start ? value : nil
        }
        guard let slots = number(after: "slots="), let running = number(after: "; running="),
            let waiting = number(after: "; waiting="), position == bytes.count
        else { return nil }
        self.init(slots: slots, running: running, waiting: waiting)
    }

    var text: ShortText {
        var text = ShortText()
        text.append("slots=")
        text.append(slots)
        text.append("; running=")
        text.append(running)
        text.append("; waiting=")
        text.append(waiting)
        return text
    }
}

extension LoadReport {
    init(of model: LocalModel) {
        let counts = model.gate.counts
        self.init(slots: counts.slots, running: counts.running, waiting: counts.waiting)
    }
}

/// The text is `servers=2; least=0; others=5100; reading=7000; writing=0`. A speed of 0 is unknown.
extension WorkReport {
    init?(_ bytes: UnsafeRawBufferPointer) {
        var reader = Digits(bytes)
        func number(after name: StaticString) -> Double? {
            reader.skip(name) ? reader.number(upTo: Self.maxNumber).map(Double.init) : nil
        }
        guard let servers = number(after: "servers="), let least = number(after: "; least="),
            let others = number(after: "; others="), let reading = number(after: "; reading="),
            reader.isAtEnd || reader.skip(";")
        else { return nil }
        self.init(servers: Int(servers), leastTokens: least, otherTokens: others, readingSpeed: reading)
    }

    var text: ShortText {
        var text = ShortText()
        text.append("servers=")
        text.append(servers)
        text.append("; least=")
        text.append(Int(leastTokens))
        text.append("; others=")
        text.append(Int(otherTokens))
        text.append("; reading=")
        text.append(Int(readingSpeed ?? 0))
        text.append("; writing=0")
        return text
    }
}

extension ResponseSink {
    /// Writes a model's load into the head of a response to another node.
    @inline(never)
    func reportLoad(of model: LocalModel, withWork: Bool = true) {
        field("Meshnode-Load", LoadReport(of: model).text)
        if withWork, let work = model.gate.workReport { field("Meshnode-Work", work.text) }
    }
}
