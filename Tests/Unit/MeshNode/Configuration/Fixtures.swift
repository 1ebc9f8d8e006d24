import Glibc
import NodeFolder
import Testing

@testable import Configuration
@testable import MeshNode

/// Decodes a minimal node configuration with additional fields, which begin on line 5.
func decodeNode(_ fields: String) throws(ConfigurationErrors) -> NodeConfiguration {
    let text = """
        {
          federation: "demo", site: "argonne", node: "a1",
          listen: { api: "127.0.0.1:8101", mesh: "127.0.0.1:8201" },
          trust: { caFile: "ca.pem", certificateFile: "node.pem", keyFile: "node.key" }, stateDirectory: "./state",
          \(fields)
        }
        """
    return try Decoding.decode(
        Array(text.utf8), file: "node.json5", directory: "/etc/site", validatingFiles: false, NodeConfiguration.decode)
}

extension NodeConfiguration {
    func renderedAndDecoded() throws(ConfigurationErrors) -> NodeConfiguration {
        try Decoding.decode(
            Array(render().utf8), file: "node.json5", directory: "/", validatingFiles: false, NodeConfiguration.decode)
    }
}

/// A file of /topology, wherever the sources were checked out.
func shipped(_ name: String) throws -> String {
    var buffer = [CChar](repeating: 0, count: Int(PATH_MAX))
    try #require(realpath(#filePath, &buffer) != nil)
    let file = String(decoding: buffer.prefix { $0 != 0 }.map(UInt8.init(bitPattern:)), as: UTF8.self)
    return file.split(separator: "/").dropLast(5).reduce("") { "\($0)/\($1)" } + "/topology/\(name)"
}

/// Every scenario of /topology, sorted.
func shippedScenarios() throws -> [String] { try shippedFiles(["scenarios", "long"]) }

func shippedStudies() throws -> [String] { try shippedFiles(["routing"]) }

private func shippedFiles(_ folders: [String]) throws -> [String] {
    var paths: [String] = []
    for folder in folders {
        let directory = try shipped(folder)
        let listing = try #require(opendir(directory))
        defer { closedir(listing) }
        while let entry = readdir(listing) {
            let name = withUnsafePointer(to: &entry.pointee.d_name) {
                $0.withMemoryRebound(to: CChar.self, capacity: 256) { String(cString: $0) }
            }
            if name.hasSuffix(".json5") { paths.append("\(directory)/\(name)") }
        }
    }
    return paths.sorted()
}
