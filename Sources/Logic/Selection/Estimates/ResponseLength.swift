import Base

/// The recent length of one user's responses from one model.
struct ResponseLength: Sendable, Equatable {
    /// Minimum number of samples for an estimate.
    static let minSamples: UInt32 = 8
    /// Weight of the newest sample.
    private static let weight: Float = 0.1

    private(set) var count: UInt32 = 0
    private var mean: Float = 0
    private var deviation: Float = 0

    mutating func add(_ tokens: Int) {
        let tokens = Float(min(max(tokens, 0), 1 << 24))
        let distance = (tokens - mean).magnitude
        if count == 0 {
            mean = tokens
        } else {
            deviation += (distance - deviation) * Self.weight
            mean += (tokens - mean) * Self.weight
        }
        count = min(count + 1, Self.minSamples)
    }

    /// A token count that nearly all responses stay below: the mean plus three mean deviations; nil if there are too few samples.
    var upperEstimate: Int? { count < Self.minSamples ? nil : Int((mean + 3 * deviation).rounded(.up)) }
}

/// Response lengths of all users: a fixed-size table shared by all workers, in which newer entries replace older ones.
public final class ResponseLengthTable: Sendable {
    private struct Cell {
        var key: UInt64 = 0
        var length = ResponseLength()
    }

    private let cells: Locked<[Cell]>
    private let mask: UInt64

    /// - Parameter count: The number of entries; a power of two.
    public init(count: Int = 8192) {
        precondition(count > 0 && count & (count - 1) == 0, "the number of entries is a power of two")
        cells = Locked(Array(repeating: Cell(), count: count))
        mask = UInt64(count - 1)
    }

    /// The table key for a user and a model; never 0.
    public static func key(user: String, model: String) -> UInt64 {
        AffinityKey.hash(model, AffinityKey.hash(user, seed)) | 1
    }

    /// Random, so that nobody can choose a name that shares another user's entry.
    private static let seed = UInt64.random(in: .min ... .max)

    /// A token count that nearly all responses for this key stay below; nil if there are too few samples.
    public func upperEstimate(of key: UInt64) -> Int? {
        cells.withLock { cells in
            let cell = cells[Int(key >> 1 & mask)]
            return cell.key == key ? cell.length.upperEstimate : nil
        }
    }

    /// - Parameter tokens: The length of a response.
    public func add(_ tokens: Int, to key: UInt64) {
        cells.withLock { cells in
            let index = Int(key >> 1 & mask)
            if cells[index].key != key { cells[index] = Cell(key: key) }
            cells[index].length.add(tokens)
        }
    }
}
