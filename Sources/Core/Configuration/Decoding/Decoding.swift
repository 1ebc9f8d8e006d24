import Base
import Glibc
import OperatingSystem

/// One decoding pass over a file. Collects its errors.
package final class Decoding {
    package let file: String
    /// The base directory for relative paths in the file.
    package let directory: String
    /// Whether the files that the configuration names must exist and be readable.
    let validatesFiles: Bool
    /// Absolute paths of the files that the configuration names, as they were read.
    package private(set) var files: [String] = []
    /// Environment variables that the configuration names, each of which holds a secret.
    package private(set) var secretVariables: [String] = []
    private var errors: [ConfigurationError] = []
    /// Set when there is no file and the decoding code is only surveyed for the fields that it accepts.
    let survey: FieldSurvey?

    private init(file: String, directory: String, validatesFiles: Bool, survey: FieldSurvey? = nil) {
        self.file = file
        self.directory = directory
        self.validatesFiles = validatesFiles
        self.survey = survey
    }

    /// Runs `body` without a file and records in `survey` which fields it reads.
    static func survey<Value>(_ survey: FieldSurvey, _ body: (ConfigurationFields) -> Value) {
        let decoding = Decoding(file: "", directory: "", validatesFiles: false, survey: survey)
        let top = ConfigurationCursor(
            value: nil, position: SourcePosition(line: 1, column: 1), path: FieldPath(), decoding: decoding, isMuted: true)
        _ = body(ConfigurationFields([], of: top))
    }

    /// Decodes a file by passing its top-level object to `body`.
    /// - Throws: all errors in the file. A value is returned only if there are none.
    package static func decode<Value>(
        path: String, validatingFiles: Bool, _ body: (ConfigurationFields) -> Value
    ) throws(ConfigurationErrors) -> Value {
        let bytes = try ConfigurationFile.bytes(of: path)
        let directory = ConfigurationFile.directory(of: path)
        return try decode(bytes, file: path, directory: directory, validatingFiles: validatingFiles, body)
    }

    /// Decodes file contents that are already in memory.
    package static func decode<Value>(
        _ bytes: [UInt8], file: String, directory: String, validatingFiles: Bool, _ body: (ConfigurationFields) -> Value
    ) throws(ConfigurationErrors) -> Value {
        let decoding = Decoding(file: file, directory: directory, validatesFiles: validatingFiles)
        let document: JSON5Document
        do {
            document = try JSON5Reader.read(bytes)
        } catch {
            decoding.record(error.message, field: error.field, at: error.position)
            throw decoding.collected
        }
        for duplicate in document.duplicateKeys {
            decoding.record(duplicate.message, field: duplicate.field, at: duplicate.position)
        }
        let top = ConfigurationCursor(
            value: document.root, position: document.root.position, path: FieldPath(), decoding: decoding, isMuted: false)
        let value = top.object(body)
        if !decoding.errors.isEmpty { throw decoding.collected }
        ProgramEnvironment.withhold(decoding.secretVariables)
        return value
    }

    package func names(file: String) { files.append(file) }
    package func names(secretVariable: String) { secretVariables.append(secretVariable) }

    package func record(_ message: String, field: String, at position: SourcePosition) {
        errors.append(
            ConfigurationError(file: file, line: position.line, column: position.column, field: field, message: message))
    }

    /// The first errors in line order. Decoding goes by field, not by line, so all errors are collected before truncating. The file size bounds
    /// their number.
    private var collected: ConfigurationErrors {
        let ordered = errors.enumerated().sorted { a, b in
            (a.element.line, a.element.column, a.offset) < (b.element.line, b.element.column, b.offset)
        }
        let reported = ordered.prefix(ConfigurationErrors.maxReportedErrors).map(\.element)
        return ConfigurationErrors(reported, omitted: errors.count - reported.count)
    }
}

/// One error in a configuration or topology file: its position, the field, what was found and what is allowed.
struct ConfigurationError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The file as the caller named it.
    var file: String
    /// The 1-based line; 0 if the file could not be read.
    var line: Int
    /// The 1-based column, in Unicode scalars; 0 if the file could not be read.
    var column: Int
    /// The field, such as `models[1].backend.url`; empty for the file as a whole.
    var field: String
    var message: String

    /// `FILE:LINE: field: message`, the form that editors and people jump to.
    var description: String {
        let place = line > 0 ? "\(file):\(line)" : file
        return field.isEmpty ? "\(place): \(message)" : "\(place): \(field): \(message)"
    }
}

/// All errors of one file, in line order.
package struct ConfigurationErrors: Error, Equatable, Sendable, CustomStringConvertible {
    /// Maximum number of errors reported per file. The rest are only counted.
    static let maxReportedErrors = 20

    var errors: [ConfigurationError]
    /// The number of errors beyond that limit.
    var omitted: Int

    init(_ errors: [ConfigurationError], omitted: Int = 0) {
        self.errors = errors
        self.omitted = omitted
    }

    /// One error per line.
    package var description: String {
        var lines = errors.map(\.description)
        if omitted > 0 { lines.append("\(errors.first?.file ?? ""): and \(omitted) more") }
        return lines.joined(separator: "\n")
    }

    /// The errors as a JSON array of `{"file","line","column","field","message"}`.
    package var json: String {
        let objects = errors.map { error in
            """
            {"file":\(Quoting.json(error.file)),"line":\(error.line),"column":\(error.column),\
            "field":\(Quoting.json(error.field)),"message":\(Quoting.json(error.message))}
            """
        }
        return "[\(objects.joined(separator: ","))]"
    }
}

/// Reading a configuration file's bytes, and the paths in it.
package enum ConfigurationFile {
    /// Reads a file, up to one byte past the limit, so that the parser can detect an oversized file.
    static func bytes(of path: String) throws(ConfigurationErrors) -> [UInt8] {
        let descriptor = open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { throw unreadable(path, errno) }
        defer { close(descriptor) }
        let maxBytes = JSON5Source.maxBytes + 1
        var bytes: [UInt8] = []
        var buffer = [UInt8](repeating: 0, count: 65536)
        while bytes.count < maxBytes {
            let count = read(descriptor, &buffer, min(buffer.count, maxBytes - bytes.count))
            if count < 0 && errno == EINTR { continue }
            guard count >= 0 else { throw unreadable(path, errno) }
            if count == 0 { break }
            bytes += buffer[..<count]
        }
        return bytes
    }

    /// Why a file that the configuration names cannot be used; nil if it can be read.
    static func problem(reading path: String) -> String? {
        // Without O_NONBLOCK, opening a named pipe would wait for its writer.
        let descriptor = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK)
        guard descriptor >= 0 else { return text(of: errno) }
        defer { close(descriptor) }
        var status = stat()
        guard fstat(descriptor, &status) == 0 else { return text(of: errno) }
        return status.st_mode & S_IFMT == S_IFDIR ? text(of: EISDIR) : nil
    }

    /// Why a path cannot be a node's state directory; nil if it can, or does not exist yet.
    static func problem(withDirectory path: String) -> String? {
        if let problem = StateDirectory.problem(path) { return problem }
        var status = stat()
        guard stat(path, &status) == 0 else { return errno == ENOENT ? nil : text(of: errno) }
        guard status.st_mode & S_IFMT == S_IFDIR else { return text(of: ENOTDIR) }
        return access(path, W_OK | X_OK) == 0 ? nil : text(of: errno)
    }

    /// The absolute directory of a file, without a slash at its end (`/` is the empty string).
    package static func directory(of path: String) -> String {
        let absolute = Self.absolute(path)
        guard let slash = absolute.lastIndex(of: "/") else { return "." }
        return String(absolute[..<slash])
    }

    /// Resolves symbolic links in the part of the path that exists.
    package static func resolvingLinks(_ path: String) -> String {
        guard let found = realpath(path, nil) else {
            guard let slash = path.lastIndex(of: "/"), slash != path.startIndex else { return path }
            return resolvingLinks(String(path[..<slash])) + path[slash...]
        }
        defer { free(found) }
        return String(cString: found)
    }

    /// Makes a command-line path absolute.
    package static func absolute(_ path: String) -> String {
        if path.hasPrefix("/") { return path }
        var buffer = [CChar](repeating: 0, count: Int(PATH_MAX))
        let found = getcwd(&buffer, buffer.count) != nil
        let current = found ? String(decoding: buffer.prefix { $0 != 0 }.map(UInt8.init(bitPattern:)), as: UTF8.self) : "."
        return "\(current == "/" ? "" : current)/\(path)"
    }

    /// Resolves a path from the file against `directory`. `..` is preserved, because only the kernel knows where links lead.
    static func resolve(_ path: String, in directory: String) -> String {
        if path.hasPrefix("/") { return path }
        var rest = Substring(path)
        while rest.hasPrefix("./") { rest = rest.dropFirst(2).drop { $0 == "/" } }
        return rest.isEmpty || rest == "." ? directory : "\(directory)/\(rest)"
    }

    private static func text(of code: Int32) -> String { String(cString: strerror(code)) }

    private static func unreadable(_ path: String, _ code: Int32) -> ConfigurationErrors {
        ConfigurationErrors([
            ConfigurationError(file: path, line: 0, column: 0, field: "", message: "cannot be read: \(text(of: code))")
        ])
    }
}
