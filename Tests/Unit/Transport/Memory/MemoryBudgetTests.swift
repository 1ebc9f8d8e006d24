import Testing
import Transport

private let megabyte = 1 << 20

@Suite struct MemoryBudgetTests {
    private let budget = MemoryBudget(bytes: 100 * megabyte)

    /// Reserves 10 MiB for one request after another, until one is refused.
    private func fill(as user: String) -> [Reservation] {
        var held: [Reservation] = []
        while let reservation = try? budget.account(of: user).reserve(10 * megabyte) { held.append(reservation) }
        return held
    }

    @Test func eachUserLeavesRoomForTheNext() {
        let held = ["a", "b", "c"].map(fill(as:))
        #expect(held.map(\.count) == [5, 2, 1])
        #expect(budget.inUse == 80 * megabyte && budget.refusals == 3)
        withExtendedLifetime(held) {}
    }

    @Test func aUsersOldestRequestMayGrowBeyondTheShare() throws {
        let held = fill(as: "a")
        #expect(throws: MemoryShortage.user) { try held[1].resize(to: 20 * megabyte) }
        try held[0].resize(to: 60 * megabyte)
        #expect(throws: MemoryShortage.node) { try held[0].resize(to: 61 * megabyte) }
        withExtendedLifetime(held) {}
    }

    @Test func aRequestThatCanNeverFitIsNotToldToRetry() {
        let shortage = #expect(throws: MemoryShortage.self) { try budget.account(of: "a").reserve(101 * megabyte) }
        #expect(shortage?.status == 413 && budget.inUse == 0)
    }

    @Test func memoryIsReleasedWithItsReservation() throws {
        var reservation: Reservation? = try budget.account(of: "a").reserve(megabyte)
        try reservation?.resize(to: 2 * megabyte)
        #expect(budget.inUse == 2 * megabyte)
        reservation = nil
        #expect(budget.inUse == 0)
    }

    @Test func smallRequestsPassWhenAllIsInUse() throws {
        let all = try budget.account(of: "a").reserve(100 * megabyte)
        _ = try budget.account(of: "b").reserve(MemoryAccount.freeBytes)
        #expect(throws: MemoryShortage.node) { try budget.account(of: "b").reserve(MemoryAccount.freeBytes + 1) }
        withExtendedLifetime(all) {}
    }
}
