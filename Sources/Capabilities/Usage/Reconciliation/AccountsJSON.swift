import Base
import Glibc
import Storage
import Transport

/// The JSON of reported rows and of the replies to them: what `Codable` makes of these types, written and read directly. Each request between two
/// nodes is encoded and decoded twice, and through `Codable` that took a tenth of its processor time.
enum AccountsJSON {
    static func encode(_ rows: [AccountRow]) -> [UInt8] { array(rows) { $1.append($0) } }

    static func encode(_ replies: [ReconciliationReply]) -> [UInt8] {
        array(replies) { reply, text in
            text.append(#"{"verdict":"#)
            text.append(json: reply.verdict.rawValue)
            if let row = reply.row {
                text.append(#","row":"#)
                text.append(row)
            }
            text.append("}")
        }
    }

    /// Nil unless the bytes are a list of valid rows.
    static func rows(_ bytes: [UInt8]) -> [AccountRow]? { array(bytes, RowReader.read) }

    /// Nil unless the bytes are a list of valid replies.
    static func replies(_ bytes: [UInt8]) -> [ReconciliationReply]? {
        array(bytes) { (bytes, range) throws(JSONSyntaxError) in
            var reader = ReplyReader(bytes: bytes)
            try JSONScanner.object(bytes, in: range, visitor: &reader)
            guard let verdict = reader.verdict else { throw invalid(range) }
            return ReconciliationReply(verdict, reader.row)
        }
    }

    private static func array<Element>(_ elements: [Element], _ write: (Element, inout TextBuffer) -> Void) -> [UInt8] {
        var text = TextBuffer(capacity: 512 * elements.count + 2)
        text.append("[")
        for (index, element) in elements.enumerated() {
            if index > 0 { text.append(",") }
            write(element, &text)
        }
        text.append("]")
        return text.bytes
    }

    private static func array<Element>(
        _ bytes: [UInt8], _ read: (UnsafeRawBufferPointer, Range<Int>) throws(JSONSyntaxError) -> Element
    ) -> [Element]? {
        bytes.withUnsafeBytes { bytes in
            var elements: [Element] = []
            do throws(JSONSyntaxError) {
                try JSONScanner.array(bytes, in: 0..<bytes.count) { (range, _) throws(JSONSyntaxError) in
                    elements.append(try read(bytes, range))
                }
            } catch { return nil }
            return elements
        }
    }
}

private func invalid(_ range: Range<Int>) -> JSONSyntaxError {
    JSONSyntaxError(offset: range.lowerBound, reason: "a member is missing or has the wrong type")
}

/// The members of a row, in the order in which they are written.
private enum Member: UInt8, CaseIterable {
    case requestID, entry, server, at, user, subject, key, project, model, variant, route, outcome, status
    case isDirect, isContinuation, isEstimated, requests, failures, inputTokens, outputTokens, cachedTokens
    case firstTokenMilliseconds, milliseconds

    /// The others may be missing or null.
    static let required = Set(allCases).subtracting([.server, .key, .project, .firstTokenMilliseconds]).reduce(0) {
        $0 | $1.bit
    }

    var bit: UInt32 { 1 << UInt32(rawValue) }

    var name: StaticString {
        switch self {
        case .requestID: "requestID"
        case .entry: "entry"
        case .server: "server"
        case .at: "at"
        case .user: "user"
        case .subject: "subject"
        case .key: "key"
        case .project: "project"
        case .model: "model"
        case .variant: "variant"
        case .route: "route"
        case .outcome: "outcome"
        case .status: "status"
        case .isDirect: "isDirect"
        case .isContinuation: "isContinuation"
        case .isEstimated: "isEstimated"
        case .requests: "requests"
        case .failures: "failures"
        case .inputTokens: "inputTokens"
        case .outputTokens: "outputTokens"
        case .cachedTokens: "cachedTokens"
        case .firstTokenMilliseconds: "firstTokenMilliseconds"
        case .milliseconds: "milliseconds"
        }
    }

    /// Searches from the member after `previous`, which is nearly always the one.
    init?(_ key: UnsafeRawBufferPointer, after previous: Member) {
        guard let bytes = key.baseAddress else { return nil }
        var member = previous
        repeat {
            member = Member(rawValue: member.rawValue + 1) ?? .requestID
            if member.name.utf8CodeUnitCount == key.count, memcmp(bytes, member.name.utf8Start, key.count) == 0 {
                self = member
                return
            }
        } while member != previous
        return nil
    }
}

extension TextBuffer {
    fileprivate mutating func append(_ row: borrowing AccountRow) {
        var separator = UInt8(ascii: "{")
        func begin(_ member: Member) {
            append(byte: separator)
            separator = UInt8(ascii: ",")
            append("\"")
            append(member.name)
            append("\":")
        }
        func text(_ member: Member, _ value: String?) {
            guard let value else { return }
            begin(member)
            append(json: value)
        }
        func number(_ member: Member, _ value: Int?) {
            guard let value else { return }
            begin(member)
            append(value)
        }
        func flag(_ member: Member, _ value: Bool) {
            begin(member)
            if value { append("true") } else { append("false") }
        }
        text(.requestID, row.requestID)
        text(.entry, row.entry)
        text(.server, row.server)
        number(.at, Int(clamping: row.at))
        text(.user, row.user)
        text(.subject, row.subject)
        text(.key, row.key)
        text(.project, row.project)
        text(.model, row.model)
        text(.variant, row.variant)
        text(.route, row.route)
        text(.outcome, row.outcome)
        number(.status, row.status)
        flag(.isDirect, row.isDirect)
        flag(.isContinuation, row.isContinuation)
        flag(.isEstimated, row.isEstimated)
        number(.requests, row.requests)
        number(.failures, row.failures)
        number(.inputTokens, row.inputTokens)
        number(.outputTokens, row.outputTokens)
        number(.cachedTokens, row.cachedTokens)
        number(.firstTokenMilliseconds, row.firstTokenMilliseconds)
        number(.milliseconds, row.milliseconds)
        append("}")
    }
}

/// Reads a row. Unknown members are ignored, for later versions.
private struct RowReader: JSONFieldVisitor {
    let bytes: UnsafeRawBufferPointer
    var row = AccountRow(
        requestID: "", entry: "", server: nil, at: 0, user: "", subject: "", model: "", route: "", outcome: "", status: 0)
    /// One bit for each `Member`.
    var present: UInt32 = 0
    var previous = Member.milliseconds

    static func read(_ bytes: UnsafeRawBufferPointer, _ range: Range<Int>) throws(JSONSyntaxError) -> AccountRow {
        var reader = RowReader(bytes: bytes)
        try JSONScanner.object(bytes, in: range, visitor: &reader)
        guard reader.present & Member.required == Member.required else { throw invalid(range) }
        return reader.row
    }

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        let bytes = bytes
        guard kind != .null, let member = Member(UnsafeRawBufferPointer(rebasing: bytes[key]), after: previous) else {
            return
        }
        present |= member.bit
        previous = member
        func text() throws(JSONSyntaxError) -> String {
            guard kind == .string else { throw invalid(value) }
            return JSONScanner.text(bytes, in: value.lowerBound + 1..<value.upperBound - 1)
        }
        // No row has a negative number.
        func number() throws(JSONSyntaxError) -> Int {
            guard value.count <= 18, bytes[value].allSatisfy({ (48...57).contains($0) }) else { throw invalid(value) }
            return bytes[value].reduce(0) { $0 * 10 + Int($1 - 48) }
        }
        func flag() throws(JSONSyntaxError) -> Bool {
            guard kind == .bool else { throw invalid(value) }
            return bytes[value.lowerBound] == UInt8(ascii: "t")
        }
        switch member {
        case .requestID: row.requestID = try text()
        case .entry: row.entry = try text()
        case .server: row.server = try text()
        case .at: row.at = UInt64(try number())
        case .user: row.user = try text()
        case .subject: row.subject = try text()
        case .key: row.key = try text()
        case .project: row.project = try text()
        case .model: row.model = try text()
        case .variant: row.variant = try text()
        case .route: row.route = try text()
        case .outcome: row.outcome = try text()
        case .status: row.status = try number()
        case .isDirect: row.isDirect = try flag()
        case .isContinuation: row.isContinuation = try flag()
        case .isEstimated: row.isEstimated = try flag()
        case .requests: row.requests = try number()
        case .failures: row.failures = try number()
        case .inputTokens: row.inputTokens = try number()
        case .outputTokens: row.outputTokens = try number()
        case .cachedTokens: row.cachedTokens = try number()
        case .firstTokenMilliseconds: row.firstTokenMilliseconds = try number()
        case .milliseconds: row.milliseconds = try number()
        }
    }
}

private struct ReplyReader: JSONFieldVisitor {
    let bytes: UnsafeRawBufferPointer
    var verdict: ReconciliationReply.Verdict?
    var row: AccountRow?

    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
        if bytes[key].elementsEqual("row".utf8), kind != .null {
            row = try RowReader.read(bytes, value)
        } else if bytes[key].elementsEqual("verdict".utf8), kind == .string {
            verdict = ReconciliationReply.Verdict(
                rawValue: JSONScanner.text(bytes, in: value.lowerBound + 1..<value.upperBound - 1))
        }
    }
}
