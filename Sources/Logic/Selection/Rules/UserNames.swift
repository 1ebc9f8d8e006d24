import Base
import Gossip

/// The names under which this node has seen each person.
///
/// A provider may give two accounts names that are the same to a node, or pass a name on to another account. So a name stays with the first account
/// of its issuer that used it here. And a block of a name applies to all who have had it.
public final class UserNames: Sendable {
    public struct Entry: Codable, Sendable, Equatable {
        /// `UserIdentity.person`.
        public let person: String
        public let subject: String
        /// As the provider first spelled it.
        public let name: String
        /// Whether no other account of the issuer may have the name.
        public let isExclusive: Bool
        /// The user's entry site.
        public let site: String
        /// When it was last used, in days since 1970.
        public var day: Int

        public init(person: String, subject: String, name: String, isExclusive: Bool, site: String, day: Int) {
            (self.person, self.subject, self.name) = (person, subject, name)
            (self.isExclusive, self.site, self.day) = (isExclusive, site, day)
        }

        fileprivate func isSameName(as other: Entry) -> Bool {
            isExclusive == other.isExclusive && (name == other.name || name.lowercased() == other.name.lowercased())
        }

        fileprivate var ownerKey: String { "\(subject.prefix { $0 != "#" }) \(name.lowercased())" }
    }

    private struct State {
        var byPerson: [String: [Entry]] = [:]
        /// The subject that has each exclusive name.
        var owners: [String: String] = [:]
        var countsBySite: [String: Int] = [:]

        mutating func add(_ entry: Entry) {
            byPerson[entry.person, default: []].append(entry)
            if entry.isExclusive { owners[entry.ownerKey] = entry.subject }
            countsBySite[entry.site, default: 0] += 1
        }
    }

    /// Beyond these limits, an OpenID user's new name does not count.
    static let maxNamesPerPerson = 32
    private let maxNamesPerSite: Int

    private let state = Locked(State())
    private let save: @Sendable (Entry) -> Void

    /// - Parameter save: called for a new entry, and when an entry is first used on a day.
    public init(
        _ entries: [Entry] = [], maxNamesPerSite: Int = 100_000, save: @escaping @Sendable (Entry) -> Void = { _ in }
    ) {
        self.maxNamesPerSite = maxNamesPerSite
        self.save = save
        state.withLock { state in for entry in entries { state.add(entry) } }
    }

    public var entries: [Entry] { state.withLock { $0.byPerson }.values.flatMap(\.self) }

    /// Records a user's name.
    ///
    /// - Returns: the user, with the name as it was first spelled. A name that is another account's does not count.
    public func register(_ user: UserIdentity, from site: String, nowSeconds: UInt64) -> UserIdentity {
        guard user.claimedDomain != nil else { return user }
        let seen = Entry(
            person: user.person, subject: user.subject, name: user.claimedName,
            isExclusive: user.isOpenID && user.provesName,
            site: site, day: Int(nowSeconds / 86_400))
        var user = user
        guard let (entry, hasChanged) = state.withLock({ record(seen, in: &$0) }) else {
            guard seen.isExclusive else { return user }
            user.discountName()
            return register(user, from: site, nowSeconds: nowSeconds)
        }
        if hasChanged { save(entry) }
        if entry.isExclusive { user.username = entry.name }
        return user
    }

    /// Records the name of a request's end user, if it has one.
    ///
    /// - Returns: the user. If there is no room for the name, the end user's ID takes its place, so that a block by that name holds too.
    public func register(endUserOf user: RequestUser, from site: String, nowSeconds: UInt64) -> RequestUser {
        guard let endUser = user.endUser else { return user }
        // They have room of their own, so that they cannot use up that of the site's logins.
        let seen = Entry(
            person: user.accountSubject(below: user.identity.person), subject: user.accountSubject, name: user.accountName,
            isExclusive: false, site: "end users of \(site)", day: Int(nowSeconds / 86_400))
        guard let (entry, hasChanged) = state.withLock({ record(seen, in: &$0) }) else {
            return RequestUser(user.identity, project: user.project, endUser: EndUser(id: endUser.id, name: endUser.id))
        }
        if hasChanged { save(entry) }
        return user
    }

    /// Nil if the name is taken, or there is no room for it.
    private func record(_ seen: Entry, in state: inout State) -> (Entry, hasChanged: Bool)? {
        let known = state.byPerson[seen.person] ?? []
        if let index = known.firstIndex(where: { $0.isSameName(as: seen) }) {
            var entry = known[index]
            guard entry.day < seen.day else { return (entry, hasChanged: false) }
            entry.day = seen.day
            state.byPerson[seen.person]?[index] = entry
            return (entry, hasChanged: true)
        }
        if seen.isExclusive, state.owners[seen.ownerKey] ?? seen.subject != seen.subject { return nil }
        guard known.count < Self.maxNamesPerPerson, state.countsBySite[seen.site, default: 0] < maxNamesPerSite else {
            return nil
        }
        state.add(seen)
        return (seen, hasChanged: true)
    }

    /// Takes in an entry that another replica has recorded.
    public func merge(_ entry: Entry) {
        state.withLock { state in
            guard let index = state.byPerson[entry.person]?.firstIndex(where: { $0.isSameName(as: entry) }) else {
                return state.add(entry)
            }
            let day = state.byPerson[entry.person]?[index].day ?? 0
            state.byPerson[entry.person]?[index].day = max(day, entry.day)
        }
    }

    /// The exclusive names that several accounts have, because each has first used it at another replica.
    public var contestedNames: Set<String> {
        let state = state.withLock { $0 }
        let entries = state.byPerson.values.joined()
        return Set(entries.filter { $0.isExclusive && state.owners[$0.ownerKey] != $0.subject }.map(\.name))
    }

    /// Whether a name is recorded as this account's alone.
    public func isName(_ name: String, of user: UserIdentity) -> Bool {
        let known = state.withLock { $0.byPerson[user.person] ?? [] }
        return known.contains { $0.isExclusive && $0.name.lowercased() == name.lowercased() }
    }

    /// The name that someone has used last.
    ///
    /// - Parameter person: `UserIdentity.person`.
    public func latestName(of person: String) -> String? {
        state.withLock { $0.byPerson[person]?.max { $0.day < $1.day }?.name }
    }

    /// All names that a user has had here.
    func names(of user: UserIdentity) -> [String] {
        let people = [user.subject, user.subjectInDomain]
        return state.withLock { state in people.flatMap { state.byPerson[$0] ?? [] } }.map(\.name)
    }

    /// All names that a request's end user has had here.
    func names(ofEndUser user: RequestUser) -> [String] {
        let person = user.accountSubject(below: user.identity.person)
        return state.withLock { $0.byPerson[person] ?? [] }.map(\.name)
    }

    /// Forgets entries, which frees their names.
    ///
    /// - Returns: those entries.
    public func forget(where isForgotten: (Entry) -> Bool) -> [Entry] {
        state.withLock { state in
            let all = state.byPerson.values.flatMap(\.self)
            let forgotten = all.filter(isForgotten)
            guard !forgotten.isEmpty else { return [] }
            state = State()
            for entry in all where !isForgotten(entry) { state.add(entry) }
            return forgotten
        }
    }
}
