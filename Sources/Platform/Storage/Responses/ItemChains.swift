import Trust

/// JSON items in memory that their caller keeps.
///
/// `@unchecked Sendable`: the caller neither changes nor frees that memory until the call that takes them has returned.
public struct BorrowedItems: @unchecked Sendable {
    let items: [UnsafeRawBufferPointer]

    public init(_ items: [UnsafeRawBufferPointer]) { self.items = items }
}

/// Stores the inputs of responses so that each turn of a conversation adds only its new items.
///
/// An item points to the one before it, and is found by a digest of its user and of all items up to it. So it makes no difference whether a client
/// names the previous response or sends the conversation again, nor which node has stored the previous turn.
enum ItemChains {
    /// What a row and its indexes take apart from the item.
    private static let rowBytes = 160

    /// An input, and how much of it is stored already.
    struct Plan {
        let subject: String
        let newItems: ArraySlice<UnsafeRawBufferPointer>
        let newDigests: ArraySlice<[UInt8]>
        /// The last stored item, and the size of the chain up to it with a comma after each item.
        let last: (id: Int64, chainBytes: Int)?

        var newBytes: Int { size(of: newItems) }
    }

    static func size(of items: ArraySlice<UnsafeRawBufferPointer>) -> Int { items.reduce(0) { $0 + $1.count + rowBytes } }

    static func plan(_ items: [UnsafeRawBufferPointer], of subject: String, in database: borrowing Database)
        throws(StorageError) -> Plan
    {
        var digest = Digest.sha256(Array(subject.utf8))
        let digests = items.map { item in
            digest = Digest.sha256(digest + Digest.sha256(item).bytes)
            return digest
        }
        var row = try database.statement("SELECT id, chainBytes FROM items WHERE digest = ?1")
        for index in items.indices.reversed() {
            row.reset()
            try row.bind(1, digests[index])
            guard try row.step() else { continue }
            return Plan(
                subject: subject, newItems: items[(index + 1)...], newDigests: digests[(index + 1)...],
                last: (row.integer(0), Int(row.integer(1))))
        }
        return Plan(subject: subject, newItems: items[...], newDigests: digests[...], last: nil)
    }

    /// - Returns: the last item; nil if the input is empty.
    static func insert(_ plan: Plan, into database: borrowing Database) throws(StorageError) -> Int64? {
        var (last, chainBytes) = (plan.last?.id, plan.last?.chainBytes ?? 0)
        guard !plan.newItems.isEmpty else { return last }
        var next = try database.integer("SELECT max(id) FROM items") ?? 0
        var insert = try database.statement("INSERT INTO items VALUES(?1,?2,?3,?4,?5,?6,?7)")
        try insert.bind(4, plan.subject)
        for (item, digest) in zip(plan.newItems, plan.newDigests) {
            next += 1
            chainBytes += item.count + 1
            insert.reset()
            try insert.bind(1, next)
            try insert.bind(2, digest)
            try insert.bind(3, last)
            try insert.bind(5, Int64(item.count + rowBytes))
            try insert.bind(6, Int64(chainBytes))
            try insert.bind(7, borrowing: item)
            try insert.run()
            last = next
        }
        return last
    }

    /// The chain as a JSON array.
    static func read(endingAt last: Int64?, from database: borrowing Database) throws(StorageError) -> [UInt8] {
        var row = try database.statement("SELECT previous, chainBytes, json FROM items WHERE id = ?1")
        var (next, array, end): (Int64?, [UInt8], Int) = (last, [], 0)
        while let id = next {
            row.reset()
            try row.bind(1, id)
            guard try row.step() else { throw damaged }
            if array.isEmpty {
                array = [UInt8](repeating: UInt8(ascii: ","), count: Int(row.integer(1)) + 1)
                end = array.count - 1
            }
            let item = row.borrowedBytes(2)
            guard item.count < end else { throw damaged }
            array.replaceSubrange(end - item.count..<end, with: item)
            end -= item.count + 1
            next = row.isNull(0) ? nil : row.integer(0)
        }
        guard !array.isEmpty else { return Array("[]".utf8) }
        (array[0], array[array.count - 1]) = (UInt8(ascii: "["), UInt8(ascii: "]"))
        return array
    }

    private static let damaged = StorageError(.library, "an item of a stored conversation is missing")

    /// Deletes a chain from its end, as far as no response and no other chain has its items.
    ///
    /// - Returns: the bytes freed.
    static func release(endingAt last: Int64?, in database: borrowing Database) throws(StorageError) -> Int {
        var unused = try database.statement(
            """
            SELECT previous, bytes FROM items WHERE id = ?1
                AND NOT EXISTS(SELECT 1 FROM responses WHERE lastItem = ?1) AND NOT EXISTS(SELECT 1 FROM items WHERE previous = ?1)
            """)
        var delete = try database.statement("DELETE FROM items WHERE id = ?1")
        var (next, bytes): (Int64?, Int) = (last, 0)
        while let id = next {
            try unused.bind(1, id)
            guard try unused.step() else { break }
            next = unused.isNull(0) ? nil : unused.integer(0)
            bytes += Int(unused.integer(1))
            unused.reset()
            try delete.bind(1, id)
            try delete.run()
            delete.reset()
        }
        return bytes
    }
}
