import FoundationEssentials

/// A batch as OpenAI's API describes it, and what the mesh says of it besides.
struct BatchAnswer: Decodable {
    struct Counts: Decodable {
        var total: Int
        var completed: Int
        var failed: Int
    }

    struct Faults: Decodable {
        struct Fault: Decodable {
            var message: String?
            var line: Int?
        }
        var data: [Fault]?
    }

    struct Mesh: Decodable {
        struct Tokens: Decodable {
            var input: Int?
            var output: Int?
        }
        struct Site: Decodable {
            var site: String
            var lines: Int?
            var tokensPerSecond: Double?
        }
        var tokens: Tokens?
        var linesPerSecond: Double?
        var etaSeconds: Double?
        var sites: [Site]?
    }

    enum CodingKeys: String, CodingKey {
        case id, status, endpoint, errors, mesh
        case createdAt = "created_at"
        case outputFile = "output_file_id"
        case errorFile = "error_file_id"
        case counts = "request_counts"
    }

    var id: String
    var status: String
    var endpoint: String?
    var createdAt: Int64?
    var outputFile: String?
    var errorFile: String?
    var counts: Counts?
    var errors: Faults?
    var mesh: Mesh?

    /// Nothing changes any more.
    var isOver: Bool { ["completed", "failed", "expired", "cancelled"].contains(status) }
    var done: Int { (counts?.completed ?? 0) + (counts?.failed ?? 0) }
    var total: Int { counts?.total ?? 0 }

    /// Why it was not begun, a line each: `line 3: …`.
    var faults: [String] {
        (errors?.data ?? []).prefix(20).map { fault in
            (fault.line.map { "line \($0): " } ?? "")
                + Quoting.cut(fault.message ?? "no reason is given", scalars: 500).replacing(#"\""#, with: "\"")
        }
    }
}
