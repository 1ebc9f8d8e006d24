import Base

/// What messages of the responses route consist of, as chat completions has it.
enum ResponsesParts {
    /// A text where there is nothing else; a list of parts otherwise.
    static func content(_ content: WireValue?, at place: String) throws(RoutingFailure) -> WireValue {
        if let text = content?.text { return .string(text) }
        guard let parts = content?.items else {
            throw ResponsesTranslation.refusal(place, "a text or a list of parts should be here")
        }
        if parts.count == 1, let text = text(of: parts[0]) { return .string(text) }
        var made: [WireValue] = []
        for (index, part) in parts.enumerated() { made.append(try self.part(part, at: "\(place)[\(index)]")) }
        return .list(made)
    }

    /// - Parameter content: as `content(_:at:)` has made it.
    static func hasImages(_ content: WireValue) -> Bool {
        content.items?.contains { $0["type"]?.text == "image_url" } ?? false
    }

    /// For roles that only ever write.
    static func text(_ content: WireValue?, at place: String) throws(RoutingFailure) -> String {
        if let text = content?.text { return text }
        guard let parts = content?.items else {
            throw ResponsesTranslation.refusal(place, "a text or a list of parts should be here")
        }
        var whole = ""
        for (index, part) in parts.enumerated() {
            guard let text = text(of: part) else {
                throw ResponsesTranslation.refusal("\(place)[\(index)]", "a message of this role has text alone")
            }
            whole += text
        }
        return whole
    }

    private static func text(of part: WireValue) -> String? {
        switch part["type"]?.text {
        case "input_text", "output_text", "text": part["text"]?.text
        case "refusal": part["refusal"]?.text
        default: nil
        }
    }

    private static func part(_ part: WireValue, at place: String) throws(RoutingFailure) -> WireValue {
        if let text = text(of: part) { return .members(["type": .string("text"), "text": .string(text)]) }
        switch part["type"]?.text {
        case "input_image":
            guard let url = part["image_url"], url.text != nil else {
                throw ResponsesTranslation.refusal(place, "an image is sent as `image_url`, which may be a data: URL")
            }
            var image = WireValue.members(["url": url])
            // Chat completions know fewer words for it.
            if let detail = part["detail"], ["auto", "low", "high"].contains(detail.text) {
                image = image.with("detail", detail)
            }
            return .members(["type": .string("image_url"), "image_url": image])
        case "input_file":
            guard let data = part["file_data"], let url = data.text else {
                throw ResponsesTranslation.refusal(place, "a file is sent as `file_data`: nothing is fetched from elsewhere")
            }
            if let text = EmbeddedFile.text(url: url) {
                let title = part["filename"]?.text.map { "\($0):\n" } ?? ""
                return .members(["type": .string("text"), "text": .string(title + text)])
            }
            var file = WireValue.members(["file_data": data])
            if let name = part["filename"], !name.isNull { file = file.with("filename", name) }
            return .members(["type": .string("file"), "file": file])
        case "input_audio": return part
        default:
            throw ResponsesTranslation.refusal(
                place, "a part is input_text, input_image, input_file, input_audio or output_text")
        }
    }
}
