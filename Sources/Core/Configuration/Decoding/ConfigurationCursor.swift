import Base
import Glibc
import Selection
import Transport

/// A position in a configuration file from which a typed value is read.
///
/// Every reading function returns a value. If the file has no valid one, it records an error and returns a harmless placeholder, so that one pass
/// finds all errors. A decoding with errors never returns its values.
package struct ConfigurationCursor {
    /// The value; nil if the key is absent or `null`.
    package let value: JSON5Value?
    /// The position of the value or, if it is absent, of the enclosing object.
    package let position: SourcePosition
    package let path: FieldPath
    package let decoding: Decoding
    /// Suppresses errors inside a value that has already been reported as invalid.
    let isMuted: Bool
    /// Whether the field may be omitted. Only meaningful in a survey.
    var isOptional = false

    /// Whether the field is present. In a survey, every field is.
    package var isPresent: Bool {
        decoding.survey?.recordOptionalAccess(path)
        return value != nil || decoding.survey != nil
    }

    /// Records an error about this field.
    package func fail(_ message: String) {
        if !isMuted { decoding.record(message, field: path.description, at: position) }
    }

    /// Records that the value is not what the field allows.
    package func refuse(allowed: String) {
        if let survey = decoding.survey { return survey.note(self, allowed) }
        fail(value == nil ? "is missing; allowed: \(allowed)" : "found \(found); allowed: \(allowed)")
    }

    /// Describes the value for an error message.
    package var found: String {
        switch value?.content {
        case nil: "nothing"
        case .null: "null"
        case .boolean(let boolean): "\(boolean)"
        case .number(let number): Quoting.cut(number.text)
        case .string(let text): Quoting.excerpt(text.hidingQuery)
        case .array: "a list"
        case .object: "an object"
        }
    }

    /// Applies `read` to the value; nil if the field is absent.
    package func optional<Value>(_ read: (ConfigurationCursor) -> Value) -> Value? {
        guard isPresent else { return nil }
        var cursor = self
        cursor.isOptional = true
        return read(cursor)
    }

    /// Returns the default for an omitted field, and records it in a survey.
    package func left<Value>(_ fallback: Value, _ text: @autoclosure () -> String, allowed: @autoclosure () -> String)
        -> Value
    {
        // An optional field has no default to document.
        decoding.survey?.note(self, allowed(), default: isOptional ? nil : text())
        return fallback
    }
}

/// Reading numbers, strings and enumerations.
extension ConfigurationCursor {
    /// A string without control characters.
    /// - Parameters:
    ///   - length: the allowed length, in UTF-8 bytes.
    ///   - allowed: describes the valid values, for error messages.
    ///   - isAllowed: the check that `allowed` describes.
    package func string(
        length: ClosedRange<Int> = 1...1024, allowed: String = "a text", where isAllowed: (String) -> Bool = { _ in true }
    ) -> String {
        guard case .string(let text) = value?.content else {
            refuse(allowed: decoding.survey == nil ? allowed : "\(allowed), at most \(length.upperBound) bytes")
            return ""
        }
        let isPrintable = text.unicodeScalars.allSatisfy { $0.properties.generalCategory != .control }
        guard length.contains(text.utf8.count), isPrintable, isAllowed(text) else {
            refuse(allowed: "\(allowed), \(length.lowerBound) to \(length.upperBound) bytes, no control characters")
            return ""
        }
        return text
    }

    /// A text that may have several lines.
    package func script(length: ClosedRange<Int>, allowed: String) -> String {
        guard case .string(let text) = value?.content, length.contains(text.utf8.count),
            text.unicodeScalars.allSatisfy({ $0 == "\n" || $0 == "\t" || $0.properties.generalCategory != .control })
        else { return string(length: length, allowed: allowed) }
        return text
    }

    package func boolean(default fallback: Bool) -> Bool {
        let allowed = "true or false"
        if value == nil { return left(fallback, "\(fallback)", allowed: allowed) }
        guard case .boolean(let boolean) = value?.content else {
            refuse(allowed: allowed)
            return fallback
        }
        return boolean
    }

    package func integer(in range: ClosedRange<Int>, default fallback: Int? = nil) -> Int {
        var allowed: String { "an integer from \(range.lowerBound) to \(range.upperBound)" }
        if value == nil, let fallback { return left(fallback, "\(fallback)", allowed: allowed) }
        guard case .number(let number) = value?.content, let integer = number.integer, range.contains(integer) else {
            refuse(allowed: allowed)
            return fallback ?? range.lowerBound
        }
        return integer
    }

    /// A finite number.
    package func number(in range: ClosedRange<Double>, unit: String = "", default fallback: Double? = nil) -> Double {
        var allowed: String {
            let (low, high) = (Self.text(of: range.lowerBound), Self.text(of: range.upperBound))
            return "a number\(unit.isEmpty ? "" : " of \(unit)") from \(low) to \(high)"
        }
        if value == nil, let fallback { return left(fallback, Self.text(of: fallback), allowed: allowed) }
        guard case .number(let number) = value?.content, range.contains(number.value) else {
            refuse(allowed: allowed)
            return fallback ?? range.lowerBound
        }
        return number.value
    }

    /// A duration in seconds. The key ends in `Seconds`.
    package func duration(in range: ClosedRange<Double>, default fallback: Double) -> Double {
        number(in: range, unit: "seconds", default: fallback)
    }

    /// One of the cases of an enumeration, by its raw value.
    package func enumeration<Choice: CaseIterable & RawRepresentable<String>>(
        _ type: Choice.Type, default fallback: Choice
    ) -> Choice {
        guard value == nil else { return enumeration(type) ?? fallback }
        return left(assumed(type) ?? fallback, Quoting.json(fallback.rawValue), allowed: Self.names(type))
    }

    /// One of the cases of an enumeration. Otherwise records an error and returns nil.
    package func enumeration<Choice: CaseIterable & RawRepresentable<String>>(_ type: Choice.Type) -> Choice? {
        if case .string(let text) = value?.content, let choice = Choice(rawValue: text) { return choice }
        refuse(allowed: Self.names(type))
        return assumed(type)
    }

    private static func names<Choice: CaseIterable & RawRepresentable<String>>(_ type: Choice.Type) -> String {
        type.allCases.map { Quoting.json($0.rawValue) }.joined(separator: ", ")
    }

    /// The case that the current survey assumes.
    private func assumed<Choice: CaseIterable & RawRepresentable<String>>(_ type: Choice.Type) -> Choice? {
        guard let survey = decoding.survey else { return nil }
        return type.allCases.filter { survey.assumes($0.rawValue, at: path) }.first
    }

    /// Whether the value equals this string.
    package func holds(_ text: String) -> Bool {
        if let survey = decoding.survey { return survey.assumes(text, at: path) }
        return if case .string(text) = value?.content { true } else { false }
    }

    /// A number as people write it: `2`, not `2.0`.
    package static func text(of number: Double) -> String {
        if let integer = Int(exactly: number) { return "\(integer)" }
        return number.description
    }
}

/// Reading names and paths.
extension ConfigurationCursor {
    /// A site's or node's name.
    package func label() -> String {
        string(length: 1...63, allowed: "a name such as site-a (a-z, 0-9, and - inside)", where: Names.isLabel)
    }

    /// A federation's name: labels, with dots between them.
    package func federation() -> String {
        string(
            length: 1...253, allowed: "a name such as demo or mesh.example.org (a-z, 0-9, and - or . inside)",
            where: Names.isFederation)
    }

    /// A model's id or alias.
    package func modelName() -> String {
        string(
            length: 1...256, allowed: "a model's name (visible ASCII without space, quotes, and any of @ , < > & \\)",
            where: Names.isModel)
    }

    /// A model's id or alias that is not yet among `names`.
    package func modelName(among names: UniqueNames) -> String {
        let name = modelName()
        names.claim(name, by: self)
        return name
    }

    /// Makes a path absolute. As in a shell, `~` is the home directory of the user who runs the program.
    func resolve(_ path: String) -> String {
        let literal = ConfigurationFile.resolve(path, in: decoding.directory)
        guard path.hasPrefix("~") else { return literal }
        let rest = path.dropFirst()
        if !rest.isEmpty, !rest.hasPrefix("/") {
            fail("found \(Quoting.excerpt(path)); allowed: `~/` for the home directory, or the whole path")
        } else if access(literal, F_OK) == 0 {
            // Earlier releases took `~` for a name, and their state is there.
            fail(
                "\(Quoting.excerpt(literal)) exists in a folder named `~`; allowed: \(Quoting.excerpt("./" + path)) for that, or the whole path"
            )
        } else if let home = ProgramEnvironment.homeDirectory {
            return home + rest
        } else {
            fail("found \(Quoting.excerpt(path)), but this user has no home directory; allowed: the whole path")
        }
        return literal
    }

    /// The absolute path of a file. Where files are validated, it must be readable.
    package func file() -> String {
        let path = string(length: 1...4096, allowed: "the path of a file")
        guard !path.isEmpty else { return "" }
        let absolute = resolve(path)
        decoding.names(file: absolute)
        if decoding.validatesFiles, let problem = ConfigurationFile.problem(reading: absolute) {
            fail("\(Quoting.excerpt(absolute)) cannot be read: \(problem)")
        }
        return absolute
    }

    /// The absolute path of a directory that exists or will be created.
    package func directory() -> String {
        let path = string(length: 1...4096, allowed: "the path of a directory")
        guard !path.isEmpty else { return "" }
        let absolute = resolve(path)
        if decoding.validatesFiles, let problem = ConfigurationFile.problem(withDirectory: absolute) {
            fail("\(Quoting.excerpt(absolute)) cannot be used: \(problem)")
        }
        // SQLite does not open files through symbolic links.
        return ConfigurationFile.resolvingLinks(absolute)
    }

    /// The name of an environment variable that holds a secret (POSIX.1 §8.1).
    package func environmentVariable() -> String {
        let name = string(length: 1...128, allowed: "the name of an environment variable such as VLLM_API_KEY") { text in
            text.utf8.allSatisfy { Names.isLetter($0) || Names.isDigit($0) || $0 == UInt8(ascii: "_") }
                && text.utf8.first.map(Names.isDigit) == false
        }
        if !name.isEmpty { decoding.names(secretVariable: name) }
        return name
    }

    /// A SHA-256 digest in hexadecimal, lowercased.
    package func sha256() -> String {
        string(length: 64...64, allowed: "a SHA-256 digest, 64 hexadecimal digits") { text in
            text.unicodeScalars.allSatisfy { JSON5Reader.hexadecimalDigit($0) != nil }
        }.lowercased()
    }
}

/// Reading network addresses.
extension ConfigurationCursor {
    /// An address to listen on. On error, returns a loopback placeholder.
    package func listenAddress() -> ListenAddress {
        if case .string(let text) = value?.content, let address = ListenAddress(text) { return address }
        refuse(allowed: "ADDRESS:PORT such as 127.0.0.1:8101, 0.0.0.0:8101 or [::1]:8101, port 0 to 65535")
        return ListenAddress.loopback
    }

    /// A host and port to connect to.
    package func hostAndPort() -> HostAndPort {
        if case .string(let text) = value?.content, let peer = HostAndPort(text), peer.port > 0 { return peer }
        refuse(allowed: "HOST:PORT such as mesh.example.org:8201 or [2001:db8::1]:8201, port 1 to 65535")
        return HostAndPort(host: "localhost", port: 1)
    }

    /// A block of addresses in CIDR notation.
    func addressRange() -> AddressRange {
        if case .string(let text) = value?.content, let range = AddressRange(text) { return range }
        refuse(allowed: "an address or block such as 10.0.0.0/8, 192.0.2.7 or 2001:db8::/32, nothing set past the prefix")
        return AddressRange.none
    }

    /// A server's base URL, without user, query and fragment.
    package func webAddress(schemes: [String] = ["http", "https"], allowsPath: Bool = true) -> String {
        if case .string(let text) = value?.content, let address = WebAddress(text), schemes.contains(address.scheme),
            allowsPath || address.isOrigin
        {
            return text
        }
        let forms = schemes.map { "\($0)://HOST[:PORT]\(allowsPath ? "[/PATH]" : "")" }
        refuse(allowed: "\(forms.joined(separator: " or ")), without user, query and fragment")
        return "\(schemes.first ?? "http")://localhost"
    }

    /// A service's base URL, which may have a query.
    package func webAddressWithQuery() -> String {
        if case .string(let text) = value?.content, text.utf8.count <= WebAddress.maxBytes,
            WebAddress(SecretQuery.split(text).address) != nil
        {
            return text
        }
        refuse(allowed: "http://HOST[:PORT][/PATH][?QUERY] or the same with https, without user and fragment")
        return "http://localhost"
    }

    /// An object that is passed through unchanged, as JSON.
    func jsonObject() -> String {
        guard case .object = value?.content, let value else {
            refuse(allowed: "an object { … }")
            return "{}"
        }
        let text = value.json
        guard text.utf8.count <= 65_536 else {
            fail("found an object of \(text.utf8.count) bytes; allowed: at most 65536")
            return "{}"
        }
        return text
    }

    /// A UUID (RFC 9562 §4), lowercased.
    package func uuid() -> String {
        string(
            length: 36...36, allowed: "a UUID such as facd7ccc-c5f4-42aa-916b-a0e270e2c2a9", where: Names.isUUID
        ).lowercased()
    }
}
