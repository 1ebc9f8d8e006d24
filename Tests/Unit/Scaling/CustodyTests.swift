import Testing

@testable import Scaling

/// Replicas that hear each other at once, unless they are cut off.
private struct Site {
    var replicas = ["a", "b", "c"].map { Custody(node: $0, version: Custody.Version()) }

    var owners: [String] { replicas.filter(\.isOwner).map(\.node) }

    /// - Parameter numbers: the replicas that reach each other.
    mutating func settle(_ numbers: [Int] = [0, 1, 2]) {
        for number in numbers + numbers + numbers {
            let others = numbers.filter { $0 != number }.map { replicas[$0] }
            if let latest = others.map(\.version).max(), latest > replicas[number].version {
                replicas[number].follow(latest)
            }
            replicas[number].decide(among: others)
        }
    }
}

@Test func oneReplicaOwnsTheJobsUntilAnotherIsFitter() {
    var site = Site()
    site.settle([2, 1, 0])
    #expect(site.owners == ["a"])
    site.replicas[0].fitness = .leaving
    site.replicas[1].fitness = .impaired
    site.settle()
    #expect(site.owners == ["c"])
    for number in 0...1 { site.replicas[number].fitness = .fit }
    site.settle()
    #expect(site.owners == ["c"])
}

@Test func afterAPartitionOnlyTheLaterOwnerGoesOn() {
    var site = Site()
    site.settle()
    site.settle([0])
    site.settle([1, 2])
    #expect(site.owners == ["a", "b"])
    site.replicas[0].revise()
    site.settle()
    #expect(site.owners == ["b"])
}

@Test func aReplicaWithAnOldRecordDoesNotTakeOver() {
    var site = Site()
    site.settle([1])
    var late = site.replicas[0]
    site.replicas[1].fitness = .leaving
    site.replicas[1].decide(among: [late])
    late.decide(among: [site.replicas[1]])
    #expect(!late.isOwner && !site.replicas[1].isOwner)
}
