import API
import Base
import Configuration
import OperatingSystem
import Storage

/// What this node's log has warned of, and its operator has yet to correct.
struct OwnFaults {
    let node: String
    let stateDirectory: String
    let log: Logger

    var all: [NodeProblem] {
        log.faults.recent().map { NodeProblem($0.fault.name, at: node, $0.message, advice: $0.fault.advice) } + damagedFiles
    }

    /// A damaged file is set aside at a start, long before anybody reads the log.
    private var damagedFiles: [NodeProblem] {
        let names = DirectoryNames.all(in: stateDirectory).filter { $0.contains(".damaged") }.sorted()
        let originals = names.compactMap { $0.split(separator: ".damaged").first.map(String.init) }.uniqued
        guard !originals.isEmpty else { return [] }
        return [
            NodeProblem(
                "disk", at: node,
                "the node has set damaged files aside, and goes on without their data: \(originals.listed)",
                advice: "restore a backup if you need the data; then: rm -r \(shellWord(stateDirectory))/*.damaged*")
        ]
    }
}
