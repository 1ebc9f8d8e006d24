import CLinux
import Configuration
import Glibc
import OperatingSystem
import Storage
import Trust

/// The files at the top of a model's folder or repository.
struct ModelFiles {
    /// Tokenizers with thousands of special tokens have settings of some megabytes.
    static let maxJSONBytes = 16 << 20

    /// The folder or the repository, for messages.
    let name: String
    /// In bytes, by name.
    let sizes: [String: Double]
    let read: (_ file: String) throws(CommandFailure) -> [UInt8]
    /// For a repository: the commit that was read, and whether only a token gives access.
    var commit: String?
    var needsToken = false

    /// Nil if there is no such file. Python also writes `Infinity`, which JSON5 allows.
    func json(_ file: String) throws(CommandFailure) -> JSON5Value? {
        guard sizes[file] != nil else { return nil }
        let bytes = try read(file)
        do throws(JSON5Error) { return try JSON5Reader.read(bytes, atMost: Self.maxJSONBytes).root } catch {
            throw CommandFailure(
                exitCode: 1, message: "\(file) of \(name) is not JSON: line \(error.position.line): \(error.message)")
        }
    }
}

extension ModelFiles {
    init(folder: String) throws(CommandFailure) {
        guard access("\(folder)/", R_OK | X_OK) == 0 else {
            let reason = String(cString: strerror(errno))
            throw CommandFailure(exitCode: 1, message: "cannot read \(folder): \(reason); name the folder with config.json")
        }
        var sizes: [String: Double] = [:]
        for file in DirectoryNames.all(in: folder) {
            var status = stat()
            if stat("\(folder)/\(file)", &status) == 0 { sizes[file] = Double(status.st_size) }
        }
        self.init(name: folder, sizes: sizes) { (file) throws(CommandFailure) in
            try orFail { try PublicFile.read("\(folder)/\(file)", maximumBytes: Self.maxJSONBytes) }
        }
    }
}
