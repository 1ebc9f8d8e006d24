import Base

/// What one message says: text and images, in their order.
struct ChatContent {
    private var parts: [WireValue] = []
    private var texts: [String] = []
    private(set) var images: [WireValue] = []

    var isEmpty: Bool { parts.isEmpty }
    /// All that is text, a block a line.
    var text: String { texts.joined(separator: "\n") }
    /// Parts only where there is more than text: many chat templates take a string alone.
    var value: WireValue { images.isEmpty ? .string(text) : .list(parts) }

    /// - Parameter content: a string or a list of blocks.
    mutating func add(_ content: WireValue, _ place: String) throws(RoutingFailure) {
        if let text = content.text { return add(text: text) }
        guard let blocks = content.items else { throw .unsaid(place, "a string or a list of blocks should be here") }
        for (index, block) in blocks.enumerated() { try add(block: block, "\(place).\(index)") }
    }

    mutating func add(block: WireValue, _ place: String) throws(RoutingFailure) {
        switch block["type"]?.text {
        case "text":
            guard let text = block["text"]?.text else { throw .unsaid("\(place).text", "a string should be here") }
            add(text: text)
        case "image": add(images: [try Self.image(block["source"], place)])
        case "document":
            for name in ["title", "context"] { if let text = block[name]?.text { add(text: text) } }
            try add(document: block["source"], "\(place).source")
        case "search_result":
            for name in ["title", "source"] { if let text = block[name]?.text { add(text: text) } }
            try add(block["content"] ?? .null, "\(place).content")
        // A summary of what was said before it.
        case "compaction": if let text = block["content"]?.text { add(text: text) }
        case .some(let type): throw .unsaid(place, "the server of this model takes no \(type.prefix(100)) here")
        case nil: throw .unsaid("\(place).type", "it is missing")
        }
    }

    mutating func add(images more: [WireValue]) {
        parts += more
        images += more
    }

    mutating func add(text: String) {
        texts.append(text)
        parts.append(.members(["type": .string("text"), "text": .string(text)]))
    }

    private static func image(_ source: WireValue?, _ place: String) throws(RoutingFailure) -> WireValue {
        let url: String
        switch source?["type"]?.text {
        case "base64":
            guard let data = source?["data"]?.text, let type = source?["media_type"]?.text else {
                throw .unsaid("\(place).source", "it needs media_type and data")
            }
            url = "data:\(type);base64,\(data)"
        case "url":
            guard let given = source?["url"]?.text else { throw .unsaid("\(place).source.url", "it is missing") }
            url = given
        default: throw .unsaid("\(place).source", "an image must come as base64 or url: no files are kept here")
        }
        return .members(["type": .string("image_url"), "image_url": .members(["url": .string(url)])])
    }

    private mutating func add(document source: WireValue?, _ place: String) throws(RoutingFailure) {
        switch source?["type"]?.text {
        case "text":
            guard let text = source?["data"]?.text else { throw .unsaid("\(place).data", "a string should be here") }
            add(text: text)
        case "content": try add(source?["content"] ?? .null, "\(place).content")
        case "base64":
            guard
                let text = EmbeddedFile.text(
                    mediaType: source?["media_type"]?.text ?? "", base64: source?["data"]?.text ?? "")
            else { throw .unsaid(place, "the server of this model reads no such document; send its text") }
            add(text: text)
        default: throw .unsaid(place, "the server of this model reads no such document; send its text")
        }
    }
}
