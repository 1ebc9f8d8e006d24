import BackendsSettings
import Base
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Transport
import Trust

/// What a service needs besides its address, as the options of `add` give it.
struct ServiceAccess: Sendable {
    private static let maxKeyBytes = 16 << 10

    private(set) var key: String?
    private(set) var headers = HeaderSettings()
    let rootsFile: String?
    let query: SecretQuery?

    var hasSecret: Bool { key != nil || query?.mayHoldKey == true }

    init(_ invocation: Invocation, query: SecretQuery?) throws(CommandFailure) {
        self.query = query
        rootsFile = invocation.text(ServiceOptions.roots).map { ConfigurationFile.absolute($0) }
        if let rootsFile { _ = try TLSContext.client(caFile: rootsFile) }
        if let name = invocation.text(ServiceOptions.keyHeader), name.lowercased() != "authorization" {
            // What follows a colon would be the key.
            guard !name.contains(":") else {
                throw Self.invalid(ServiceOptions.keyHeader, "takes only a name, such as api-key")
            }
            try check(name, of: ServiceOptions.keyHeader)
            headers.keyHeader = name
        }
        for line in invocation.list(ServiceOptions.header) ?? [] { try add(header: line) }
        if let path = invocation.text(ServiceOptions.keyFile) {
            key = try Self.readKey(path)
        } else {
            try invocation.refuse([ServiceOptions.keyHeader], "needs --key-file")
        }
    }

    /// Its part of a backend, without the key.
    var settings: [Setting] {
        let fields = headers.fields.sorted { $0.key < $1.key }.map { Setting($0.key, .text($0.value)) }
        return [
            headers.keyHeader.map { Setting("keyHeader", .text($0)) },
            fields.isEmpty ? nil : Setting("headers", .object(fields)),
            rootsFile.map { Setting("caFile", .text($0)) },
        ].compactMap(\.self)
    }

    func fields(withKey: Bool) -> [(name: String, value: String)] {
        let fixed = headers.fields.map { (name: $0.key, value: $0.value) }
        guard withKey, let key else { return fixed }
        return fixed + [headers.keyHeader.map { (name: $0, value: key) } ?? (name: "Authorization", value: "Bearer \(key)")]
    }

    /// No message quotes the value, which may be a secret.
    private mutating func add(header line: String) throws(CommandFailure) {
        let option = ServiceOptions.header
        guard let colon = line.firstIndex(of: ":") else {
            throw Self.invalid(option, "has no colon; allowed: \"Name: value\"")
        }
        let name = String(line[..<colon].trimmed)
        let value = String(line[colon...].dropFirst().trimmed)
        guard !Array(name.utf8).withUnsafeBytes({ HeaderForwarding.isKey($0) }) else {
            throw Self.invalid(
                option, "would write a key into the node's file: give --key-file FILE --key-header \(Quoting.cut(name))")
        }
        try check(name, of: option)
        guard HeaderSettings.isValue(value) else {
            throw Self.invalid(
                option,
                "\(name) has an invalid value; allowed: one line of 1 to \(HeaderSettings.maxValueBytes) ASCII characters")
        }
        headers.fields[name] = value
    }

    private func check(_ name: String, of option: OptionSpecification) throws(CommandFailure) {
        let isRepeated = (Array(headers.fields.keys) + [headers.keyHeader ?? ""]).contains {
            $0.lowercased() == name.lowercased()
        }
        guard let problem = HeaderSettings.problem(withName: name) ?? (isRepeated ? "is given twice" : nil) else { return }
        throw Self.invalid(option, "\(Quoting.excerpt(name)) \(problem)")
    }

    private static func readKey(_ path: String) throws(CommandFailure) -> String {
        let isTyped = path == "-" && isatty(STDIN_FILENO) == 1
        let bytes =
            isTyped
            ? try orFail({ try PassphraseSource.prompt("the service's key: ", maxBytes: maxKeyBytes) }) : try read(path)
        let text = try orFail(exitCode: 2) { try TextDecoder.text(of: bytes, from: "add: \(Quoting.excerpt(path))") }
        let key = SecretText.token(in: text)
        guard bytes.count <= maxKeyBytes, !key.isEmpty, Names.isVisible(key) else {
            let problem = key.isEmpty ? "is empty" : "holds more than a key"
            throw invalid(
                ServiceOptions.keyFile, "\(Quoting.excerpt(path)) \(problem); allowed: one line with the key, or API_KEY=…")
        }
        return key
    }

    /// Also reads a pipe, such as that of `<(pass show llm)`.
    private static func read(_ path: String) throws(CommandFailure) -> [UInt8] {
        func failure() -> CommandFailure {
            let reason = String(cString: strerror(errno))
            // Without a slash or a dot, it may be the key itself.
            let name = path.contains { "/.".contains($0) } ? "\(Quoting.excerpt(path)) " : ""
            return invalid(ServiceOptions.keyFile, "\(name)cannot be read: \(reason); name a file that holds the key")
        }
        guard let file = path == "-" ? fdopen(dup(STDIN_FILENO), "r") : fopen(path, "re") else { throw failure() }
        defer { fclose(file) }
        var bytes = [UInt8](repeating: 0, count: maxKeyBytes + 1)
        let count = fread(&bytes, 1, maxKeyBytes + 1, file)
        guard ferror(file) == 0 else { throw failure() }
        return Array(bytes.prefix(Int(count)))
    }

    private static func invalid(_ option: OptionSpecification, _ problem: String) -> CommandFailure {
        CommandFailure(exitCode: 2, message: "add: \(option.name) \(problem)")
    }
}
