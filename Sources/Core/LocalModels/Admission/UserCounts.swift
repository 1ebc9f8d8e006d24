/// A number of requests for each user. A single user costs no hashing, which keeps a request to an idle server cheap.
struct UserCounts {
    private var first = (user: UInt64(0), count: 0)
    private var others: [UInt64: Int] = [:]

    subscript(user: UInt64) -> Int { (first.user == user ? first.count : 0) + others[user, default: 0] }

    mutating func add(_ user: UInt64) {
        if first.count == 0 { first.user = user }
        if first.user == user {
            first.count += 1
        } else {
            others[user, default: 0] += 1
        }
    }

    mutating func remove(_ user: UInt64) {
        if first.user == user, first.count > 0 {
            first.count -= 1
        } else if let index = others.index(forKey: user) {
            others.values[index] -= 1
            if others.values[index] == 0 { others.remove(at: index) }
        }
    }
}
