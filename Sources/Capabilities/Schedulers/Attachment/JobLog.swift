/// What a node keeps of a job's log. Once the server has had requests, its lines may quote them, so they stay in the file on the cluster.
struct JobLog: Sendable {
    /// The job writes this line before it lets the first request through.
    static let attachedLine = "meshnode: the server answers, and is attached"
    static let ownPrefix = "meshnode: "

    /// All lines from before the first request.
    private var start = ""
    /// The lines of the job itself since then; nil until the server may have had a request.
    private var laterLines: [String]?

    /// - Parameter tail: the end of the file, as the job reports it.
    mutating func update(tail: String, mayHaveServed: Bool) {
        let mark = tail.firstRange(of: Self.attachedLine)
        guard mayHaveServed || mark != nil else {
            start = tail
            return
        }
        if let mark, laterLines?.isEmpty != false { start = String(tail[..<mark.lowerBound]) }
        let rest = mark.map { tail[$0.upperBound...] } ?? tail[...]
        let ownLines = rest.split(separator: "\n").filter { $0.hasPrefix(Self.ownPrefix) }.map(String.init)
        laterLines = ownLines.filter { !start.contains($0) }
    }

    func text(ofJobNamed name: String) -> String {
        guard let laterLines else { return start }
        let notice = "meshnode: the rest is only on the login node, in \(JobScript.logFile(of: name))"
        return start + (laterLines + [notice]).map { $0 + "\n" }.joined()
    }
}
