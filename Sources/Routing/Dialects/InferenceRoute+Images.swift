import Base

extension InferenceRoute {
    /// Whether all images in a request were given by tools: a model that sees none reads a line of text in their place.
    public func hasToolImagesOnly(_ body: UnsafeRawBufferPointer) -> Bool {
        var limits = ParseLimits()
        limits.bytes = max(limits.bytes, body.count)
        limits.expandedBytes = max(limits.expandedBytes, body.count)
        guard isTranslated, let root = try? WireJSON.parse(Array(body), limits: limits) else { return false }
        let turns = (root["messages"] ?? root["input"])?.items ?? []
        return turns.allSatisfy { turn in
            (turn["content"]?.items ?? []).allSatisfy { !["image", "input_image"].contains($0["type"]?.text) }
        }
    }
}
