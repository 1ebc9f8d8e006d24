import Glibc

/// Applies the rules of `ServerFields` to the few members in which the scan has noticed something.
extension InferenceBody {
    /// Maximum number of members that are removed from one body. Each picture of a conversation may have one.
    static let maxRemovals = 4096

    /// Applies the rule of a top-level member, if it has one. The value is valid JSON.
    @inline(never)
    mutating func applyRule(toMember key: Range<Int>, _ value: Range<Int>, _ walker: JSONWalker) throws(JSONSyntaxError) {
        guard let (name, rule) = walker.rule(ofKey: key) else { return }
        let bytes = UnsafeRawBufferPointer(start: walker.pointer, count: walker.end)
        switch rule {
        case .refused(let reason, let neutral) where !Self.isEmpty(value, in: bytes, or: neutral):
            throw JSONSyntaxError(refusing: name, reason, at: key.lowerBound)
        case .refused, .removed: try remove(withComma(key.lowerBound - 1..<value.upperBound, walker), name)
        case .container:
            try ContainerCheck.check(value, in: bytes, field: name, offset: key.lowerBound)
            fallthrough
        case .address, .media: if ServerFields.containsURL(value, in: bytes) { hasURLs = true }
        case .extensions:
            try ContainerCheck.check(value, in: bytes, field: name, offset: key.lowerBound)
            try removeSteeringMembers(of: value, named: name, walker)
        case .parts:
            guard memchr(walker.pointer + value.lowerBound, Int32(UInt8(ascii: "{")), value.count) != nil else { return }
            try screenMedia(in: value, walker, field: name)
        }
    }

    /// Applies the rule of a form's field, if it has one.
    ///
    /// - Parameter part: from the end of the part's boundary to the end of the next.
    mutating func applyRule(
        toPart part: Range<Int>, named name: String, _ value: Range<Int>, isEncoded: Bool, in bytes: UnsafeRawBufferPointer
    ) throws(JSONSyntaxError) {
        let name = name.filter { $0 != " " }.lowercased()
        guard let rule = ServerFields.rules[name], rule != .parts else { return }
        guard rule == .removed || !isEncoded else {
            throw JSONSyntaxError(refusing: name, "must have no transfer encoding", at: part.lowerBound)
        }
        switch rule {
        case .refused(let reason, _) where !value.isEmpty && !Self.isEmpty(value, in: bytes):
            throw JSONSyntaxError(refusing: name, reason, at: part.lowerBound)
        case .refused, .removed, .extensions: try remove(part, name)
        case .container: try ContainerCheck.check(text: Array(bytes[value]), field: name, offset: part.lowerBound)
        case .address where ServerFields.namesFile(String(decoding: bytes[value], as: UTF8.self), at: .media):
            throw JSONSyntaxError(refusing: name, MediaCheck.reason, at: part.lowerBound)
        case .address, .media, .parts: break
        }
    }

    /// Refuses media that could be a server's files, notes URLs, and removes the IDs under which vLLM would keep media for all its users.
    ///
    /// - Parameter value: valid JSON, which limits the depth of the recursion.
    @inline(never)
    mutating func screenMedia(in value: Range<Int>, _ walker: JSONWalker, field: String) throws(JSONSyntaxError) {
        let start = JSONWalker(pointer: walker.pointer, at: value.lowerBound, end: value.upperBound)
        var check = MediaCheck(walker: start, field: field)
        if try check.readValue(at: .parts) { hasURLs = true }
        for member in check.mediaIDs { try remove(withComma(member, walker), field) }
    }

    private mutating func removeSteeringMembers(of value: Range<Int>, named name: String, _ walker: JSONWalker)
        throws(JSONSyntaxError)
    {
        guard JSONKind(firstByte: walker.pointer[value.lowerBound]) == .object else { return }
        var steering = SteeringMembers(walker: walker)
        try JSONScanner.object(
            UnsafeRawBufferPointer(start: walker.pointer, count: walker.end), in: value, visitor: &steering)
        for member in steering.members { try remove(withComma(member, walker), name) }
    }

    /// Whether a value is one that clients send for a field that they do not use.
    fileprivate static func isEmpty(_ value: Range<Int>, in bytes: UnsafeRawBufferPointer, or neutral: String? = nil) -> Bool
    {
        if let neutral, bytes[value].elementsEqual(neutral.utf8) { return true }
        let text = bytes[value].lazy.filter { $0 > UInt8(ascii: " ") }
        return ["null", "false", "[]", "{}", "[null]"].contains { text.elementsEqual($0.utf8) }
            || bytes[value].elementsEqual("\"\"".utf8)
    }

    private mutating func remove(_ range: Range<Int>, _ name: String) throws(JSONSyntaxError) {
        guard removals.count < Self.maxRemovals else {
            throw JSONSyntaxError(refusing: name, "is one of too many that are repeated", at: range.lowerBound)
        }
        removals.append(BodySplice(range, []))
    }

    /// A member with the comma before it. If that is missing or already removed, it takes the comma after it.
    private func withComma(_ member: Range<Int>, _ walker: JSONWalker) -> Range<Int> {
        var before = member.lowerBound - 1
        while walker.pointer[before] <= UInt8(ascii: " ") { before -= 1 }
        if walker.pointer[before] == UInt8(ascii: ","), removals.last?.range.contains(before) != true {
            return before..<member.upperBound
        }
        var after = walker
        after.at = member.upperBound
        after.skipSpace()
        let hasComma = after.at < after.end && after.pointer[after.at] == UInt8(ascii: ",")
        return hasComma ? member.lowerBound..<after.at + 1 : member
    }
}

/// Finds the members that `ServerFields.steeringExtensions` names.
private struct SteeringMembers: JSONFieldVisitor {
    let walker: JSONWalker
    var members: [Range<Int>] = []

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) {
        // One more than can be removed is enough to refuse the body.
        guard members.count <= InferenceBody.maxRemovals else { return }
        if ServerFields.steeringExtensions.contains(walker.foldedText(of: key)) {
            members.append(key.lowerBound - 1..<value.upperBound)
        }
    }
}

/// Looks for refused fields in a value from which a server reads further fields.
private struct ContainerCheck: JSONFieldVisitor {
    /// Maximum number of containers within each other. Each is read once more.
    private static let maxDepth = 3

    let walker: JSONWalker
    /// The top-level field, and where it is in the body.
    let field: String
    let offset: Int
    let depth: Int

    static func check(_ value: Range<Int>, in bytes: UnsafeRawBufferPointer, field: String, offset: Int, depth: Int = 1)
        throws(JSONSyntaxError)
    {
        guard let pointer = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return }
        guard depth <= maxDepth else { throw JSONSyntaxError(refusing: field, "is nested too deeply", at: offset) }
        switch JSONKind(firstByte: bytes[value.lowerBound]) {
        case .object:
            let walker = JSONWalker(pointer: pointer, at: 0, end: bytes.count)
            var members = ContainerCheck(walker: walker, field: field, offset: offset, depth: depth)
            try JSONScanner.object(bytes, in: value, visitor: &members)
        case .string:
            let text = JSONScanner.text(bytes, in: value.dropFirst().dropLast())
            try check(text: Array(text.utf8), field: field, offset: offset, depth: depth)
        default: break
        }
    }

    /// Checks text that a server would parse as JSON. Servers accept some that is invalid, so that is refused.
    static func check(text: [UInt8], field: String, offset: Int, depth: Int = 1) throws(JSONSyntaxError) {
        guard let start = text.firstIndex(of: UInt8(ascii: "{")) else { return }
        let result = text.withUnsafeBytes { bytes in
            Result { () throws(JSONSyntaxError) in
                try check(start..<bytes.count, in: bytes, field: field, offset: offset, depth: depth)
            }
        }
        guard case .failure(let error) = result else { return }
        throw error.field == nil ? JSONSyntaxError(refusing: field, "must be a JSON object", at: offset) : error
    }

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        guard let (name, rule) = walker.rule(ofKey: key) else { return }
        let bytes = UnsafeRawBufferPointer(start: walker.pointer, count: walker.end)
        if case .refused(let reason, let neutral) = rule, !InferenceBody.isEmpty(value, in: bytes, or: neutral) {
            throw JSONSyntaxError(refusing: "\(field).\(name)", reason, at: offset)
        }
        if rule == .container { try Self.check(value, in: bytes, field: field, offset: offset, depth: depth + 1) }
    }
}

/// Looks through a prompt, in one pass, for media that a server would read from its own files or from the network.
private struct MediaCheck {
    static let reason = "has media that could be a file of the server; send a data: URL"

    var walker: JSONWalker
    let field: String
    /// The members named `uuid`.
    var mediaIDs: [Range<Int>] = []
    private var bytes: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: walker.pointer, count: walker.end) }

    /// Returns whether the value has a URL that a server would fetch.
    mutating func readValue(at place: ServerFields.Place) throws(JSONSyntaxError) -> Bool {
        switch walker.kind {
        case .object where place != .other: return try readMembers(at: place)
        case .array where place != .other: return try readElements(at: place)
        case .string where place == .media || place == .inlineMedia:
            let value = try walker.string()
            let text = JSONScanner.text(bytes, in: value)
            guard ServerFields.namesFile(text, at: place) else { return ServerFields.isFetched(text) }
            throw JSONSyntaxError(refusing: field, Self.reason, at: value.lowerBound)
        default:
            try walker.value(depth: 1)
            return false
        }
    }

    private mutating func readMembers(at place: ServerFields.Place) throws(JSONSyntaxError) -> Bool {
        var hasURL = false
        var hasOwnURL = false
        var types: [String] = []
        var hasMore = try walker.openTopLevelObject()
        while hasMore {
            let key = try walker.key()
            let name = walker.foldedText(of: key)
            if name == "type", walker.kind == .string {
                let type = try walker.string()
                types.append(JSONScanner.text(bytes, in: type))
            } else if try readValue(at: place.place(ofMember: name)) {
                if place == .parts, name == "url" { hasOwnURL = true } else { hasURL = true }
            }
            // One more than can be removed is enough to refuse the body.
            if name == "uuid", mediaIDs.count <= InferenceBody.maxRemovals {
                mediaIDs.append(key.lowerBound - 1..<walker.at)
            }
            hasMore = try walker.nextMember()
        }
        // The `url` of these parts says where a text came from.
        let citesSource = types == ["web_search_result"] || types == ["web_fetch_result"]
        return hasURL || hasOwnURL && !citesSource
    }

    private mutating func readElements(at place: ServerFields.Place) throws(JSONSyntaxError) -> Bool {
        var hasURL = false
        repeat {
            walker.at += 1
            walker.skipSpace()
            if walker.pointer[walker.at] != UInt8(ascii: "]"), try readValue(at: place) { hasURL = true }
            walker.skipSpace()
        } while walker.pointer[walker.at] == UInt8(ascii: ",")
        walker.at += 1
        return hasURL
    }
}

extension JSONWalker {
    /// The rule for a key, however it is spelled.
    fileprivate func rule(ofKey key: Range<Int>) -> (name: String, rule: ServerFields.Rule)? {
        // An escape has six bytes.
        guard key.count < ServerFields.nameLimit * 6 else { return nil }
        let name = foldedText(of: key)
        return ServerFields.rules[name].map { (name, $0) }
    }
}

extension JSONSyntaxError {
    fileprivate init(refusing field: String, _ reason: String, at offset: Int) {
        self.init(offset: offset, reason: "the field `\(field)` \(reason)", field: field)
    }
}
