extension ContiguousArray {
    /// Like `removeAll(keepingCapacity: true)`, which costs several times as much for the one or two elements that a request leaves.
    @inlinable
    public mutating func removeFew() { while !isEmpty { removeLast() } }
}

/// The number of insertions, deletions, replacements and swaps of neighbours that lead from one word to the other (optimal string alignment
/// distance). Its cost is the product of the lengths, so callers limit them.
@inlinable
public func editDistance<Letter: Equatable>(_ a: [Letter], _ b: [Letter]) -> Int {
    var row = Array(0...b.count)
    var last = row
    var beforeLast = row
    for i in a.indices {
        swap(&beforeLast, &last)
        swap(&last, &row)
        row[0] = i + 1
        for j in b.indices {
            var minimum = min(last[j + 1] + 1, row[j] + 1, last[j] + (a[i] == b[j] ? 0 : 1))
            if i > 0, j > 0, a[i] == b[j - 1], a[i - 1] == b[j] { minimum = min(minimum, beforeLast[j - 1] + 1) }
            row[j + 1] = minimum
        }
    }
    return row[b.count]
}
