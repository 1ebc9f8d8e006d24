import TestSupport
import Testing
import Trust

@testable import Storage

private func witness(_ sequence: UInt64, _ mark: Character = "0", at: UInt64 = 0) -> AuditWitness {
    let hash = SHA256Digest(hex: String(repeating: mark, count: 64)) ?? .zero
    return AuditWitness(site: "beta", node: "b1", head: ChainHead(sequence: sequence, hash: hash), lastContactAt: at)
}

@Test(
    arguments: [
        (witness(5), nil), (witness(9), nil), (witness(3), "cut or set back"), (witness(5, "f"), "written anew"),
    ] as [(AuditWitness, String?)])
func headMustNotContradictEarlierHeads(_ reported: AuditWitness, _ expected: String?) {
    let found = reported.contradiction(to: [witness(2), witness(5)])
    if let expected { #expect(found?.contains(expected) == true) } else { #expect(found == nil) }
}

@Test func oldWitnessesGrowSparse() {
    var heads: [AuditWitness] = []
    for sequence in 1...20_000 {
        heads.append(witness(UInt64(sequence)))
        if heads.count > AuditWitness.maxHeadsPerNode { heads.remove(at: AuditWitness.evictionIndex(heads)) }
    }
    let sequences = heads.map(\.head.sequence)
    #expect(sequences.count == AuditWitness.maxHeadsPerNode)
    #expect(sequences.first == 1 && sequences.last == 20_000)
    #expect(sequences.filter { $0 < 10_000 }.count > 8, "\(sequences)")
    #expect(sequences.filter { $0 > 19_900 }.count > 40, "\(sequences)")
}

@Test func manyHeadsOfOneEntryAreBounded() {
    let heads = (0..<10).map { witness(5, Character("\($0)")) }
    #expect(AuditWitness.evictionIndex(heads) == 1)
    // Two hashes for one entry are evidence of tampering, so another head is evicted first.
    let reported = [witness(1), witness(2), witness(2, "f"), witness(3), witness(4), witness(5)]
    #expect(reported[AuditWitness.evictionIndex(reported)].head.sequence != 2)
}

@Test func witnessesAreInsertedDeletedAndListed() throws {
    let folder = try Folder()
    let database = try DatabaseFile.open(folder.file, migrations: AuditFile.migrations, nowSeconds: 1)
    for sequence in 1...3 { try witness(UInt64(sequence)).insert(database) }
    try witness(2).delete(database)
    #expect(try AuditWitness.all(database).map(\.head.sequence) == [1, 3])
    #expect(try AuditWitness.all(database, limit: 1).map(\.head.sequence) == [1])
}

@Test func atMostOneHeadIsStoredPerSecond() {
    var heads = WitnessedHeads()
    let reported = [witness(1, at: 1000), witness(1, at: 9000), witness(2, at: 1500), witness(2, at: 2000)]
    #expect(reported.map { heads.admit($0) } == [true, false, false, true])
}
