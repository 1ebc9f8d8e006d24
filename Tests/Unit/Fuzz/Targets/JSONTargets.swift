import Base
import FoundationEssentials

@testable import Configuration
@testable import Transport

/// Compares the node's two JSON readers, one that decodes and one that scans, with each other and with Foundation's.
enum JSONTarget {
    static func run(_ input: [UInt8]) throws {
        try compareWithScanner(input)
        guard let value = try? WireJSON.parse(input) else { return }
        try value.checkLimits()
        for (style, ascii) in [(WireJSON.Style.python, true), (.compact, false)] {
            let again = try? WireJSON.parse(WireJSON.write(value, style: style, ascii: ascii), limits: .unlimited)
            try check(again, equals: value, "reading is the reverse of writing")
        }
        _ = value.unwrapped
        // Foundation refuses some valid JSON, such as numbers that no Double holds.
        guard (try? WireJSON.parseStrictly(input)) != nil, let plain = PlainJSON(value),
            let theirs = try? JSONDecoder().decode(PlainJSON.self, from: Data(input))
        else { return }
        try check(plain, equals: theirs, "Foundation reads the same value")
    }

    private static func compareWithScanner(_ input: [UInt8]) throws {
        guard let refusal = scannerRefusal(of: input) else {
            let value = try require(try? WireJSON.parse(input, limits: .unlimited), "what the scanner accepts is decoded")
            guard let text = value.text, let start = input.firstIndex(of: 34), let end = input.lastIndex(of: 34) else {
                return
            }
            return try input.withExactCopy { bytes in
                try check(.string(JSONScanner.text(bytes, in: start + 1..<end)), equals: value, "both decode the same text")
                let count = JSONScanner.decodedCount(bytes, in: start..<end + 1)
                try check(count, equals: text.utf8.count + 2, "the decoded size is exact")
            }
        }
        // Python's JSON may have lone surrogates, escaped or not.
        guard !refusal.reason.contains("surrogate"), String(validating: input, as: UTF8.self) != nil else { return }
        let value = try? WireJSON.parseStrictly(input, depthLimit: JSONScanner.depthLimit)
        try check(value, equals: nil, "what the scanner refuses is no JSON")
    }

    /// Returns nil if the input is one JSON value.
    static func scannerRefusal(of input: [UInt8]) -> JSONSyntaxError? {
        input.withExactCopy { bytes in
            guard let pointer = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else {
                return JSONSyntaxError(offset: 0, reason: "empty input")
            }
            var walker = JSONWalker(pointer: pointer, at: 0, end: bytes.count)
            walker.skipSpace()
            do throws(JSONSyntaxError) {
                try walker.value(depth: 0)
                try walker.finish()
                return nil
            } catch { return error }
        }
    }
}

/// Compares the reader of configuration files with Foundation's JSON5 reader and, for plain JSON, with the node's JSON reader.
enum JSON5Target {
    static func run(_ input: [UInt8]) throws {
        let document = try? JSON5Reader.read(input)
        if JSONTarget.scannerRefusal(of: input) == nil,
            let json = (try? WireJSON.parseStrictly(input, depthLimit: JSON5Reader.maxDepth)).flatMap(PlainJSON.init)
        {
            try check(document.map { PlainJSON($0.root) }, equals: json, "JSON is JSON5 with the same value")
        }
        guard let document else { return }
        let plain = PlainJSON(document.root)
        let written = Array(document.root.json.utf8)
        try check(PlainJSON(try WireJSON.parseStrictly(written)), equals: plain, "its JSON has the same value")
        try check(PlainJSON(try JSON5Reader.read(written).root), equals: plain, "reading is the reverse of writing")
        try checkRanges(of: document.root, in: try JSON5Source(input))
        // Foundation keeps the line break of a continued string, which JSON5 §5.1 drops, and does not decode an escape in an unquoted key.
        guard !["\\\n", "\\\r", "\\u"].contains(where: input.includes), hasOrdinaryNumbers(document.root) else { return }
        let decoder = JSONDecoder()
        decoder.allowsJSON5 = true
        // Foundation may trap on a number that ends its input.
        let terminated = Data(input + [UInt8(ascii: "\n")])
        // It refuses some valid JSON5, such as unquoted keys beyond ASCII.
        guard document.duplicateKeys.isEmpty, let theirs = try? decoder.decode(PlainJSON.self, from: terminated) else {
            return
        }
        try check(plain, equals: theirs, "Foundation reads the same value")
    }

    /// Foundation's JSON5 reader traps on a number that overflows or underflows.
    private static func hasOrdinaryNumbers(_ value: JSON5Value) -> Bool {
        switch value.content {
        case .number(let number):
            number.value.isNormal && number.value.magnitude < 1e15 || ["0", "Infinity", "NaN"].contains(number.text)
        case .array(let items): items.allSatisfy(hasOrdinaryNumbers)
        case .object(let members): members.map(\.value).allSatisfy(hasOrdinaryNumbers)
        case .null, .boolean, .string: true
        }
    }

    /// `meshnode setup` edits files by these ranges.
    private static func checkRanges(of root: JSON5Value, in source: JSON5Source) throws {
        guard case .object(let members) = root.content else { return }
        for value in members.map(\.value) {
            let text = String(String.UnicodeScalarView(source.scalars[value.range]))
            try check(try JSON5Reader.read(Array(text.utf8)).root.json, equals: value.json, "a range holds the whole value")
        }
    }
}

/// A value without what readers differ in by design: the order of members, and the types of numbers.
private enum PlainJSON: Equatable, Decodable {
    case null
    case bool(Bool)
    case number(Double)
    case string([UInt8])
    case array([PlainJSON])
    case object([String: PlainJSON])

    /// Fails if two names of an object differ only in their Unicode normalization, since Swift's strings are then equal.
    init?(_ value: WireValue) {
        if let items = value.items {
            let plain = items.compactMap(Self.init)
            guard plain.count == items.count else { return nil }
            self = .array(plain)
        } else if let pairs = value.pairs {
            var members: [String: PlainJSON] = [:]
            for pair in pairs { members[pair.name] = PlainJSON(pair.value) }
            guard members.count == pairs.count else { return nil }
            self = .object(members)
        } else if let text = value.text {
            self = .string(Array(text.utf8))
        } else {
            self = value.truth.map(Self.bool) ?? value.number.map(Self.number) ?? .null
        }
    }

    init(_ value: JSON5Value) {
        self =
            switch value.content {
            case .null: .null
            case .boolean(let truth): .bool(truth)
            case .number(let number): Self(number.value)
            case .string(let text): .string(Array(text.utf8))
            case .array(let items): .array(items.map { PlainJSON($0) })
            case .object(let members):
                .object(Dictionary(uniqueKeysWithValues: members.map { ($0.key, PlainJSON($0.value)) }))
            }
    }

    init(from decoder: any Decoder) throws {
        let value = try decoder.singleValueContainer()
        if value.decodeNil() {
            self = .null
        } else if let text = try? value.decode(String.self) {
            self = .string(Array(text.utf8))
        } else if let number = try? value.decode(Double.self) {
            self = Self(number)
        } else if let truth = try? value.decode(Bool.self) {
            self = .bool(truth)
        } else if let items = try? value.decode([PlainJSON].self) {
            self = .array(items)
        } else {
            self = .object(try value.decode([String: PlainJSON].self))
        }
    }

    private init(_ number: Double) { self = number.isFinite ? .number(number) : .null }
}

extension ParseLimits {
    /// For text that was written again, whose escapes take more bytes, and for comparing with a reader that has no limits.
    static let unlimited = {
        var limits = ParseLimits(bytes: .max)
        limits.expandedBytes = .max
        limits.digits = .max
        return limits
    }()
}

extension WireValue {
    /// Checks a decoded value against the limits of its reader.
    func checkLimits() throws {
        var items = 0
        try check(try depth(countingIn: &items) <= ParseLimits.default.depth, "nesting is limited")
        try check(items <= ParseLimits.default.items, "the number of values is limited")
    }

    private func depth(countingIn count: inout Int) throws -> Int {
        count += 1
        if case .double(let value) = self { try check(value.isFinite, "JSON has a word for each float") }
        guard let parts = items ?? pairs?.flatMap({ [$0.key, $0.value] }) else { return 0 }
        return 1 + (try parts.map { try $0.depth(countingIn: &count) }.max() ?? 0)
    }
}
