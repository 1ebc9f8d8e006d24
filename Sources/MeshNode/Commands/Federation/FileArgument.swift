import Host
import Trust

/// A file named on the command line, where `-` stands for standard input or output.
enum FileArgument {
    /// - Parameter inputBytes: where reading of standard input stops.
    static func read(_ file: String, inputBytes: Int) throws(TrustError) -> [UInt8] {
        file == "-" ? StandardInput.read(atMost: inputBytes) : try PublicFile.read(file)
    }

    static func write(_ file: String, _ bytes: [UInt8]) throws(TrustError) {
        guard file != "-" else { return Output.write(bytes[...]) }
        try PublicFile.write(file, bytes)
    }
}
