extension ContiguousArray {
    /// Like `removeAll(keepingCapacity: true)`, which costs several times as much for the one or two elements that a request leaves.
    @inlinable
    public mutating func removeFew() { while !isEmpty { removeLast() } }
}
