// This folder is compiled into the tests, which replay the corpus, and by scripts/fuzz, which builds only a part of most modules.

/// The fuzz targets. Each has a folder of its name in `corpus`.
enum FuzzTarget: String, CaseIterable {
    case head, chunks, events, response, form, body
    case translation, rewriting
    case json, json5, token, gossip, difference
    case pickle, result, failure, frames
    case table, records

    /// - Throws: if the input breaks a rule that must hold for any input.
    func run(_ input: [UInt8]) throws {
        switch self {
        case .head: try HeadTarget.run(input)
        case .chunks: try ChunksTarget.run(input)
        case .events: try EventsTarget.run(input)
        case .response: try ResponseTarget.run(input)
        case .form: try FormTarget.run(input)
        case .body: try BodyTarget.run(input)
        case .translation: try TranslationTarget.run(input)
        case .rewriting: try RewritingTarget.run(input)
        case .json: try JSONTarget.run(input)
        case .json5: try JSON5Target.run(input)
        case .token: try TokenTarget.run(input)
        case .gossip: try GossipTarget.run(input)
        case .difference: try DifferenceTarget.run(input)
        case .pickle: try PickleTarget.run(input)
        case .result: try ResultTarget.run(input)
        case .failure: try FailureTarget.run(input)
        case .frames: try FramesTarget.run(input)
        case .table: try TableTarget.run(input)
        case .records: try RecordsTarget.run(input)
        }
    }
}

/// A rule that an input has broken.
struct Violation: Error, CustomStringConvertible {
    let rule: String
    var detail = ""

    var description: String { "this does not hold: \(rule)\(detail)" }
}

func check(_ holds: Bool, _ rule: String) throws {
    guard holds else { throw Violation(rule: rule) }
}

func check<Value: Equatable>(_ found: Value, equals expected: Value, _ rule: String) throws {
    guard found == expected else { throw Violation(rule: rule, detail: "\nfound:    \(found)\nexpected: \(expected)") }
}

func require<Value>(_ value: Value?, _ rule: String) throws -> Value {
    guard let value else { throw Violation(rule: rule) }
    return value
}

/// Reads the input whole, and checks that tiny pieces and pieces of random sizes give the same result.
func readInAnyPieces<Result: Equatable>(_ input: [UInt8], _ read: ([Bytes]) throws -> Result) throws -> Result {
    let whole = try read([input[...]])
    // Long inputs get larger pieces, because some parsers are given all earlier bytes again.
    let minPieceBytes = 1 + input.count / 512
    for maxPieceBytes in [minPieceBytes, 48 * minPieceBytes] {
        let pieces = input.pieces(ofBytes: minPieceBytes...maxPieceBytes)
        try check(try read(pieces), equals: whole, "the result is the same wherever the input is split")
    }
    return whole
}

/// What a parser has made of an input. Without a value and a refusal, it waits for more.
struct Outcome<Value: Equatable>: Equatable {
    private(set) var value: Value?
    private(set) var refusal: String?

    init(_ parse: () throws -> Value?) {
        do { value = try parse() } catch { refusal = "\(error)" }
    }
}
