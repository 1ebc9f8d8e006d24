/// A parsed `Range` header (RFC 9110 §14.1.2). Only a single range is supported; multiple or malformed ranges yield the whole file.
enum ByteRange: Equatable {
    case whole
    case part(Range<Int>)
    /// The range starts past the end of the file.
    case beyond

    var range: Range<Int>? { if case .part(let range) = self { range } else { nil } }

    static func read(_ field: String?, of bytes: Int) -> ByteRange {
        guard let field, field.lowercased().hasPrefix("bytes=") else { return .whole }
        let texts = field.dropFirst(6).split(separator: "-", omittingEmptySubsequences: false)
        guard texts.count == 2, texts.allSatisfy({ $0.isEmpty || number($0) != nil }) else { return .whole }
        switch (number(texts[0]), number(texts[1])) {
        case (let first?, let last) where last.map({ $0 >= first }) ?? true:
            return first < bytes ? .part(first..<min(bytes, (last ?? bytes) + 1)) : .beyond
        case (nil, let count?): return count > 0 && bytes > 0 ? .part(max(0, bytes - count)..<bytes) : .beyond
        default: return .whole
        }
    }

    private static func number(_ text: Substring) -> Int? {
        text.utf8.count <= 15 && text.utf8.allSatisfy { (48...57).contains($0) } ? Int(text) : nil
    }
}
