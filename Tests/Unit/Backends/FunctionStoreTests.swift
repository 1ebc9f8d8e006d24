import OperatingSystem
import TestSupport
import Testing
import Trust

@testable import Backends
@testable import BackendsSettings

private typealias Function = FunctionStore.Function

private let functions: [Function] = [.inference, .status, .batch, .jobs(source: "def meshnode_jobs(order): ...")]

/// A function as a later release may have it.
private func changed(_ function: Function, adding features: [FunctionFeature] = []) -> Function {
    Function(
        name: function.name, source: function.source + "\n# changed", summary: "",
        revisions: function.revisions + (features.isEmpty ? [] : [FunctionRevision(adds: features)]))
}

/// An endpoint may allow only the function that was registered before an upgrade.
@Suite struct FunctionStoreTests {
    private let directory: TemporaryDirectory
    private let store: FunctionStore

    init() throws {
        directory = try TemporaryDirectory()
        store = FunctionStore(stateDirectory: directory.path)
    }

    @Test(arguments: functions.indices, [[], [FunctionFeature.avoidedHosts]])
    func aRegistrationOutlastsAChangeOfTheSource(_ index: Int, _ features: [FunctionFeature]) throws {
        let next = changed(functions[index], adding: features)
        #expect(store.identifier(of: next) == nil && !store.isOutdated(next))
        try store.save("old", for: functions[index])
        #expect(store.identifier(of: next) == "old" && store.missingFeatures(of: next) == features)
        try store.save("new", for: next)
        #expect(store.identifier(of: next) == "new" && !store.isOutdated(next))
        #expect(store.identifier(of: changed(next)) == "new")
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

    @Test func theNewestOfSeveralReleasesIsUsed() throws {
        let entries = FunctionRevision.jobs.enumerated().compactMap { index, revision in
            revision.releasedDigests.map { #""\#($0.private)": "\#(index)""# }
        }
        try SecretFile.write(store.path, Array("{\(entries.joined(separator: ","))}".utf8))
        #expect(store.identifier(of: .jobs(source: "")) == "1")
    }
}
