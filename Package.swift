// swift-tools-version: 6.2
import Foundation
import PackageDescription

let settings: [SwiftSetting] = [
    .swiftLanguageMode(.v6),
    .enableUpcomingFeature("ExistentialAny"),
    .enableUpcomingFeature("MemberImportVisibility"),
    .enableUpcomingFeature("NonisolatedNonsendingByDefault"),
]

/// Each function gets a section of its own, so that the linker can put those of the request path together (`scripts/link-order.txt`).
let released = settings + [.unsafeFlags(["-Xfrontend", "-function-sections"], .when(configuration: .release))]

/// Tests are not worth the time that it takes to optimize them. By default, the compiler would also read each unoptimized module twice.
let unoptimized = settings + [.unsafeFlags(["-Onone", "-no-emit-module-separately-wmo"], .when(configuration: .release))]

/// `scripts/test` sets this variable for the unit tests: then only what handles each byte of a request, or runs in simulations, is optimized.
let isBuiltForTests = Context.environment["MESHNODE_BUILD_FOR_TESTS"] != nil
let optimized = isBuiltForTests ? settings : released
let optimizedInReleases = isBuiltForTests ? unoptimized : released

/// Swift checks at run time that no two accesses to a variable overlap. Releases leave that out of the modules in which `scripts/bench budgets`
/// shows a gain (docs/assess/performance.md, "Release builds").
let unchecked: [SwiftSetting] =
    isBuiltForTests ? [] : [.unsafeFlags(["-enforce-exclusivity=unchecked"], .when(configuration: .release))]

/// A pass of Swift 6.3 removes hops back to the caller's executor that are needed, so that a loop's state is touched on another thread
/// (`Tests/Scripts/LostHops.swift`).
let keepingHops: [SwiftSetting] = [.unsafeFlags(["-Xllvm", "-sil-disable-pass=optimize-hop-to-executor"])]

/// Without that pass, a request takes up to 18 % more instructions. So the modules of the request path keep it in a build that is checked:
/// `build_release` in `scripts/lib.sh` names a directory for the compiler's output, and `scripts/check-hops` searches that for lost hops.
func hops(of module: String) -> [SwiftSetting] {
    guard ["Transport", "Routing", "API"].contains(module), let directory = Context.environment["MESHNODE_SIL_DIRECTORY"]
    else {
        return keepingHops
    }
    return [.unsafeFlags(["-sil-output-dir", "\(directory)/\(module)"])]
}

/// Valgrind 3.19, with which `scripts/bench budgets` counts, cannot read Clang's default format of debug information.
let readableByValgrind: [CSetting] = [.unsafeFlags(["-gdwarf-4"])]

/// A module's folder is at the top of `Sources`, or in that of its layer (docs/internals/architecture.md).
func folder(of module: String) -> String? {
    let candidates = ["", "Commands/", "Capabilities/", "Core/", "Logic/", "Platform/"].map { "Sources/\($0)\(module)" }
    return candidates.first { FileManager.default.fileExists(atPath: "\(Context.packageDirectory)/\($0)") }
}

func module(
    _ name: String, _ dependencies: [Target.Dependency] = [], exclude: [String] = [], resources: [Resource] = [],
    _ settings: [SwiftSetting] = optimized
) -> Target {
    .target(
        name: name, dependencies: dependencies, path: folder(of: name), exclude: exclude, resources: resources,
        swiftSettings: settings + hops(of: name))
}

/// A feature of the node. None depends on another.
func capability(
    _ name: String, _ dependencies: [Target.Dependency] = [], exclude: [String] = [], hasSettings: Bool = false,
    builtWith settings: [SwiftSetting] = optimizedInReleases
) -> Target {
    guard hasSettings else { return module(name, ["NodeCore"] + dependencies, exclude: exclude, settings) }
    let ownSettings = Target.Dependency.byName(name: "\(name)Settings")
    return module(name, ["NodeCore", ownSettings] + dependencies, exclude: exclude + ["Settings"], settings)
}

/// A capability's folder `Settings` is a module of its own, so that commands can read a node's file without the node's code.
func settingsModule(of capability: String, _ dependencies: [Target.Dependency] = []) -> Target {
    .target(
        name: "\(capability)Settings", dependencies: ["Configuration"] + dependencies,
        path: "Sources/Capabilities/\(capability)/Settings", swiftSettings: unoptimized + keepingHops)
}

/// The commands of one subject. They wait for files and the network, so nobody would notice their optimization.
func commands(_ name: String, _ dependencies: [Target.Dependency]) -> Target { module(name, dependencies, unoptimized) }

func tests(_ name: String, _ dependencies: [Target.Dependency] = [], data: [String] = []) -> Target {
    .testTarget(
        name: "\(name)Tests", dependencies: [.byName(name: name), "TestSupport"] + dependencies,
        path: "Tests/Unit/\(name)", exclude: data, swiftSettings: unoptimized)
}

let package = Package(
    name: "meshnode",
    products: [.executable(name: "meshnode", targets: ["MeshNode"])],
    targets: [
        .systemLibrary(
            name: "COpenSSL", path: "Sources/Platform/CLibraries/COpenSSL", pkgConfig: "openssl",
            providers: [.apt(["libssl-dev"]), .yum(["openssl-devel"])]),
        .systemLibrary(
            name: "CCurl", path: "Sources/Platform/CLibraries/CCurl", pkgConfig: "libcurl",
            providers: [.apt(["libcurl4-openssl-dev"]), .yum(["libcurl-devel"])]),
        .systemLibrary(
            name: "CSQLite", path: "Sources/Platform/CLibraries/CSQLite", pkgConfig: "sqlite3",
            providers: [.apt(["libsqlite3-dev"]), .yum(["sqlite-devel"])]),
        .systemLibrary(name: "CLinux", path: "Sources/Platform/CLibraries/CLinux"),
        .target(name: "CGlobusFiles", path: "Sources/Platform/CLibraries/CGlobusFiles", cSettings: readableByValgrind),
        .target(name: "CJobFiles", path: "Sources/Platform/CLibraries/CJobFiles", cSettings: readableByValgrind),

        module("Base", ["CLinux"], optimized + unchecked),
        module("Transport", ["Base", "CLinux", "COpenSSL", "CCurl"], optimizedInReleases + unchecked),
        module("Trust", ["Base", "COpenSSL"], optimizedInReleases),
        module("Gossip"),
        module("Scaling", ["Base", "Gossip"]),
        module("Selection", ["Base", "Gossip"], optimized + unchecked),
        module("Dispatching", ["Scaling", "Selection"], optimized + unchecked),
        module("Storage", ["Base", "Trust", "CSQLite", "CLinux"], optimizedInReleases),
        module("Logins", ["Base", "Transport", "Trust", "CLinux"], optimizedInReleases),
        module(
            "Globus", ["Base", "Logins", "Transport", "Trust", "CLinux", "CGlobusFiles"],
            exclude: ["Functions/inference.py", "Functions/status.py", "Functions/batch.py"], optimizedInReleases),
        module("Dialects", ["Base", "Transport", "CLinux"], optimizedInReleases),
        module("ServerProfiles", ["Dialects", "Selection"], optimizedInReleases),
        module("APITypes", ["Dialects", "Scaling", "Selection", "Trust"], optimizedInReleases + unchecked),
        module("LocalModels", ["APITypes", "Dispatching", "ServerProfiles"], optimizedInReleases + unchecked),
        module("Routing", ["LocalModels"], optimizedInReleases + unchecked),
        .target(name: "Console", path: "Sources/Core/Console", exclude: ["Page"], cSettings: readableByValgrind),
        module(
            "Emulation", ["Base", "Transport", "Trust", "CLinux"],
            resources: [.embedInCode("Globus/worker.py"), .embedInCode("Globus/scheduler.py")], optimizedInReleases),
        module("Simulation", ["Dispatching"]),

        module("OperatingSystem", ["Transport", "Storage"], optimizedInReleases),
        module("Configuration", ["Globus", "OperatingSystem", "Scaling", "Selection"], optimizedInReleases),
        module("API", ["Configuration", "Routing"], optimizedInReleases + unchecked),
        module("Membership", ["Configuration"], optimizedInReleases),
        module("NodeCore", ["API", "Membership"], optimizedInReleases),
        module("Findings", ["APITypes", "Configuration", "ServerProfiles"], optimizedInReleases),
        module("ClientSetup", ["APITypes", "Configuration"], unoptimized),

        settingsModule(of: "Access", ["APITypes"]),
        settingsModule(of: "Backends", ["APITypes", "ServerProfiles"]),
        settingsModule(of: "Batches"),
        settingsModule(of: "Quotas"),
        settingsModule(of: "Usage"),
        settingsModule(of: "UserPage"),

        capability("Access", hasSettings: true),
        capability("Backends", hasSettings: true),
        capability("Batches", hasSettings: true),
        capability("Embeddings"),
        capability("Federation", builtWith: unoptimized),
        capability("FirstAPI"),
        capability("Operations", ["Findings", "Console"]),
        capability("Quotas", hasSettings: true),
        capability("Replication", builtWith: unoptimized),
        capability(
            "Schedulers", ["CJobFiles"],
            exclude: ["attach", "gpus", "background", "gpu_checks", "strays", "share", "workers"].map {
                "Attachment/\($0).py"
            }
                + ["Launchers/jobs.py"]),
        capability("Usage", hasSettings: true),
        capability("UserPage", ["ClientSetup", "Console"], hasSettings: true, builtWith: unoptimized),

        commands("CommandLine", ["ClientSetup"]),
        commands("ClientCommands", ["CommandLine", "Findings"]),
        // `connect` handles each byte of its user's requests.
        module("ToolCommands", ["ClientCommands"], optimizedInReleases),
        commands(
            "NodeFolder",
            [
                "ClientCommands", "Membership", "AccessSettings", "BackendsSettings", "BatchesSettings", "QuotasSettings",
                "UsageSettings", "UserPageSettings",
            ]),
        commands("ModelCommands", ["NodeFolder"]),
        commands("FederationCommands", ["NodeFolder"]),
        commands("StateCommands", ["NodeFolder"]),
        commands("DemoCommands", ["NodeFolder", "Emulation"]),
        commands("SimulationCommands", ["CommandLine", "Emulation", "Simulation"]),
        // These run parts of a node, so they alone depend on its code.
        commands(
            "DiagnosticCommands",
            ["DemoCommands", "SimulationCommands", "Access", "Backends", "Federation", "Schedulers", "Usage"]),

        .executableTarget(
            name: "MeshNode",
            dependencies: [
                "Access", "Backends", "Batches", "Federation", "FirstAPI", "Operations", "Quotas", "Replication",
                "Schedulers", "Embeddings",
                "Usage", "UserPage", "DiagnosticCommands", "FederationCommands", "ModelCommands", "StateCommands",
                "ToolCommands",
            ],
            swiftSettings: optimizedInReleases + keepingHops),

        .target(name: "CAllocations", path: "Benchmarks/CAllocations"),
        .executableTarget(
            name: "ChoiceBenchmark", dependencies: ["Selection", "CAllocations"], path: "Benchmarks/ChoiceBenchmark",
            swiftSettings: settings),
        .executableTarget(
            name: "LimitsBenchmark", dependencies: ["Routing", "Gossip", "CAllocations"], path: "Benchmarks/LimitsBenchmark",
            swiftSettings: settings),

        .target(name: "TestEnvironment", path: "Tests/Unit/Environment", publicHeadersPath: "."),
        .target(
            name: "TestSupport", dependencies: ["TestEnvironment"], path: "Tests/Unit/Support", swiftSettings: unoptimized),
        tests("Transport", ["Trust"]),
        tests("Dialects", ["ServerProfiles"]),
        tests("Dispatching", ["Simulation"]),
        tests("CommandLine", ["ClientCommands"]),
        tests("ClientCommands", ["Routing"]),
        tests("StateCommands", ["Federation", "Usage"]),
        tests("Globus", data: ["Wire/Golden", "Auth/Golden"]),
        .testTarget(
            name: "FuzzTests", dependencies: ["Batches", "Configuration", "TestSupport"], path: "Tests/Unit/Fuzz",
            exclude: ["Entry.swift", "corpus", "dictionaries"], swiftSettings: unoptimized),
    ]
        + [
            "Base", "Trust", "Storage", "Logins", "Emulation", "OperatingSystem", "Gossip", "Scaling", "Selection",
            "Simulation", "ServerProfiles", "LocalModels", "Routing", "API", "Configuration", "Membership", "NodeCore",
            "Findings", "ClientSetup", "Access", "Backends", "Batches", "Federation", "FirstAPI", "Operations", "Quotas",
            "Schedulers", "Usage", "ModelCommands", "FederationCommands", "SimulationCommands", "DiagnosticCommands",
            "MeshNode",
        ].map { tests($0) },
    cLanguageStandard: .gnu2x
)

// SwiftPM compiles a module again only when a direct dependency changes, and would leave it with an old layout of any other's types.
// So each target depends directly on all that its dependencies depend on; they stand above it in the list.
var below: [String: [String]] = [:]
for target in package.targets {
    let named = target.dependencies.compactMap { if case .byNameItem(let name, _) = $0 { name } else { nil } }
    let all = Set(named + named.flatMap { below[$0] ?? [] }).sorted()
    below[target.name] = all
    target.dependencies = all.map { .byName(name: $0) }
}

// `scripts/quick` names the module whose tests it wants: nothing else is compiled for them.
if let tested = Context.environment["MESHNODE_TESTS_OF"] {
    package.targets.removeAll { $0.type == .test && $0.name != "\(tested)Tests" }
}
