/// Some of a plan's members, by their indices. A plan has at most 64.
struct MemberSet: OptionSet, Hashable, Sendable {
    let rawValue: UInt64

    static func only(_ index: Int) -> MemberSet { MemberSet(rawValue: 1 << UInt64(index)) }

    func contains(member index: Int) -> Bool { contains(.only(index)) }
    func intersects(_ other: MemberSet) -> Bool { !isDisjoint(with: other) }

    var count: Int { rawValue.nonzeroBitCount }

    var indices: some Sequence<Int> {
        (0..<(UInt64.bitWidth - rawValue.leadingZeroBitCount)).lazy.filter { contains(member: $0) }
    }
}
