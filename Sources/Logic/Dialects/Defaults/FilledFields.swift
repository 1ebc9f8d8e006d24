import Base

/// The fields that an entry node has added to a request, as in `temperature,reasoning.effort,seed=null`. The last was null before.
///
/// The serving node takes them out again for its signed record, which has to match what the client sent.
public final class FilledFields: Sendable, Equatable {
    package static let maxBytes = 4096
    static let nullMark = "=null"

    package let text: String

    /// Nil unless the text has that form.
    package init?(_ text: String) {
        let isPlain = text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "_.,=".contains($0)) }
        guard isPlain, (1...Self.maxBytes).contains(text.utf8.count) else { return nil }
        self.text = text
    }

    public static func == (left: FilledFields, right: FilledFields) -> Bool { left.text == right.text }

    private var fields: [(path: String, wasNull: Bool)] {
        text.split(separator: ",").map { (String($0.prefix { $0 != "=" }), $0.hasSuffix(Self.nullMark)) }
    }

    package var paths: [String] { fields.map(\.path) }

    /// The request as its client wrote it.
    package func removed(from request: WireValue) -> WireValue {
        fields.reduce(request) { request, field in
            func restoring(_ name: String, in object: WireValue) -> WireValue {
                field.wasNull && object[name] != nil ? object.with(name, .null) : object.without([name])
            }
            let names = field.path.split(separator: ".", maxSplits: 1).map(String.init)
            guard names.count == 2 else { return restoring(field.path, in: request) }
            guard let outer = request[names[0]], outer.isObject else { return request }
            return request.with(names[0], restoring(names[1], in: outer))
        }
    }
}
