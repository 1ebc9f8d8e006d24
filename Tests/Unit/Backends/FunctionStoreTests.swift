import OperatingSystem
import TestSupport
import Testing
import Trust

@testable import Backends
@testable import BackendsSettings

private typealias Function = FunctionStore.Function

private let functions: [Function] = [.inference, .status, .batch, .jobs(source: "def meshnode_jobs(order): ...")]

/// A function as a later release may have it.
private func changed(_ function: Function, raisingRevision: Bool = false) -> Function {
    let revision = FunctionRevision(
        number: function.revision.number + (raisingRevision ? 1 : 0), formerDigests: function.revision.formerDigests)
    return Function(name: function.name, source: function.source + "\n# changed", summary: "", revision: revision)
}

/// An endpoint may allow only the function that was registered before an upgrade.
@Suite struct FunctionStoreTests {
    private let directory: TemporaryDirectory
    private let store: FunctionStore

    init() throws {
        directory = try TemporaryDirectory()
        store = FunctionStore(stateDirectory: directory.path)
    }

    @Test(arguments: functions.indices)
    func aRegistrationOutlastsAChangeOfTheSource(_ index: Int) throws {
        let next = changed(functions[index])
        #expect(store.identifier(of: next) == nil && !store.isRefused(next))
        try store.save("old", for: functions[index])
        #expect(store.identifier(of: next) == "old" && !store.isCurrent(next) && !store.isRefused(next))
        try store.save("new", for: next)
        #expect(store.identifier(of: next) == "new" && store.isCurrent(next))
        #expect(store.identifier(of: changed(next)) == "new")
    }

    @Test(arguments: functions.indices, [false, true])
    func anEarlierRevisionIsRefusedUntilItIsRegisteredAgain(_ index: Int, isPublic: Bool) throws {
        let next = changed(functions[index], raisingRevision: true)
        try store.save("old", for: isPublic ? functions[index].opened : functions[index])
        #expect(store.identifier(of: next) == nil && store.isRefused(next) && store.isRefused(next.opened))
        try store.save("new", for: next)
        #expect(store.identifier(of: next) == "new" && !store.isRefused(next) && !store.isRefused(next.opened))
    }

    @Test func onlyAPublicRegistrationServesOtherSites() throws {
        let next = changed(.inference)
        try store.save("private", for: .inference)
        #expect(store.identifier(of: next.opened) == nil)
        try store.save("public", for: .inference.opened)
        #expect([next, next.opened].map(store.identifier) == ["public", "public"])
        try store.save("new", for: next)
        #expect([changed(next), changed(next).opened].map(store.identifier) == ["new", "public"])
    }

    /// Release 0.4.0 stored its function under the key of today's revision too.
    @Test(arguments: FunctionRevision.inference.formerDigests, ["", #", "meshnode_inference revision 2": "old""#])
    func aFunctionFromBefore05IsRefusedAndItsKeyStays(_ digest: String, _ otherEntry: String) throws {
        try SecretFile.write(store.path, Array(#"{"\#(digest)": "old"\#(otherEntry)}"#.utf8))
        #expect(store.identifier(of: .inference) == nil && store.isRefused(.inference) && !store.isRefused(.batch))
        try store.save("new", for: .inference)
        #expect(store.identifier(of: changed(.inference)) == "new" && !store.isRefused(.inference))
        #expect(String(decoding: try SecretFile.read(store.path), as: UTF8.self).contains(digest))
    }
}
