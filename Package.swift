// swift-tools-version: 6.2
import PackageDescription

let settings: [SwiftSetting] = [
    .swiftLanguageMode(.v6),
    .enableUpcomingFeature("ExistentialAny"),
    .enableUpcomingFeature("MemberImportVisibility"),
    .enableUpcomingFeature("InternalImportsByDefault"),
    .enableUpcomingFeature("NonisolatedNonsendingByDefault"),
]

/// Debug builds and those for tests check at run time that no two accesses to a variable overlap. Releases leave that out: it was an eighth of
/// what a request costs, a third of what a streamed token costs.
let released = settings + [.unsafeFlags(["-enforce-exclusivity=unchecked"], .when(configuration: .release))]

/// Tests are not worth the time that it takes to optimize them. By default, the compiler would also read each unoptimized module twice.
let unoptimized = settings + [.unsafeFlags(["-Onone", "-no-emit-module-separately-wmo"], .when(configuration: .release))]

/// `scripts/test` sets this variable: then only what handles each byte of a request, or runs in simulations, is optimized.
let isBuiltForTests = Context.environment["MESHNODE_BUILD_FOR_TESTS"] != nil
let optimized = isBuiltForTests ? settings : released
let optimizedInReleases = isBuiltForTests ? unoptimized : released

func module(
    _ name: String, _ dependencies: [Target.Dependency] = [], resources: [Resource] = [],
    _ settings: [SwiftSetting] = optimized
) -> Target {
    .target(name: name, dependencies: dependencies, resources: resources, swiftSettings: settings)
}

func tests(_ name: String, _ dependencies: [Target.Dependency], data: [String] = []) -> Target {
    .testTarget(
        name: "\(name)Tests", dependencies: dependencies, path: "Tests/\(name)", exclude: data, swiftSettings: unoptimized)
}

let package = Package(
    name: "meshnode",
    products: [.executable(name: "meshnode", targets: ["MeshNode"])],
    targets: [
        .systemLibrary(
            name: "COpenSSL", path: "Sources/System/COpenSSL", pkgConfig: "openssl",
            providers: [.apt(["libssl-dev"]), .yum(["openssl-devel"])]),
        .systemLibrary(
            name: "CCurl", path: "Sources/System/CCurl", pkgConfig: "libcurl",
            providers: [.apt(["libcurl4-openssl-dev"]), .yum(["libcurl-devel"])]),
        .systemLibrary(
            name: "CSQLite", path: "Sources/System/CSQLite", pkgConfig: "sqlite3",
            providers: [.apt(["libsqlite3-dev"]), .yum(["sqlite-devel"])]),
        .systemLibrary(name: "CLinux", path: "Sources/System/CLinux"),

        module("Base"),
        module("Transport", ["Base", "CLinux", "COpenSSL", "CCurl"]),
        module("Trust", ["Base", "COpenSSL"]),
        module("Gossip"),
        module("Storage", ["Base", "Trust", "CSQLite", "CLinux"], optimizedInReleases),
        module(
            "Globus", ["Base", "Transport", "Trust", "CLinux"],
            resources: [
                .embedInCode("Functions/inference.py"), .embedInCode("Functions/status.py"),
                .embedInCode("Functions/batch.py"), .embedInCode("Templates/slurm.yaml"), .embedInCode("Templates/pbs.yaml"),
                .embedInCode("Templates/login.yaml"),
            ], optimizedInReleases),
        module("Routing", ["Base", "Gossip", "Globus", "Transport", "Trust", "CLinux"]),
        // Apart, since a compiler takes its time over a list of bytes.
        module("Console", resources: [.embedInCode("Page")], optimizedInReleases),
        module(
            "API", ["Base", "Console", "Routing", "Gossip", "Globus", "Storage", "Transport", "Trust", "CLinux"],
            optimizedInReleases),
        module(
            "Emulation", ["Base", "Transport", "Trust", "CLinux"], resources: [.embedInCode("Globus/worker.py")],
            optimizedInReleases),
        module("Simulation", ["Gossip", "Routing"]),
        .executableTarget(
            name: "MeshNode",
            dependencies: [
                "Base", "API", "Routing", "Gossip", "Trust", "Transport", "Globus", "Storage", "Emulation", "Simulation",
                "CLinux", "CCurl",
            ],
            swiftSettings: optimizedInReleases),

        .target(name: "CAllocations", path: "Benchmarks/CAllocations"),
        .executableTarget(
            name: "ChoiceBenchmark", dependencies: ["Routing", "Gossip", "CAllocations"], path: "Benchmarks/ChoiceBenchmark",
            swiftSettings: settings),
        .executableTarget(
            name: "LimitsBenchmark", dependencies: ["Routing", "Gossip", "CAllocations"], path: "Benchmarks/LimitsBenchmark",
            swiftSettings: settings),

        tests("Base", ["Base"]),
        tests("Transport", ["Base", "Transport", "Trust", "CLinux"]),
        tests("Trust", ["Trust"]),
        tests("Gossip", ["Gossip"]),
        tests("Simulation", ["Simulation", "Gossip", "Routing"]),
        tests("Storage", ["Base", "Storage", "Trust"]),
        tests("Globus", ["Base", "Globus", "Transport", "Trust", "CLinux"], data: ["Wire/Golden", "Auth/Golden"]),
        tests("Routing", ["Base", "Routing", "Gossip", "Globus", "Transport", "CLinux"]),
        tests("API", ["Base", "API", "Routing", "Gossip", "Globus", "Storage", "Transport", "Trust"]),
        tests("Emulation", ["Base", "Emulation", "Transport", "CLinux"]),
        tests(
            "MeshNode",
            ["Base", "MeshNode", "API", "Routing", "Globus", "Gossip", "Simulation", "Storage", "Trust", "CLinux"]),
    ]
)

// `scripts/quick` names the module whose tests it wants: nothing else is compiled for them.
if let tested = Context.environment["MESHNODE_TESTS_OF"] {
    package.targets.removeAll { $0.type == .test && $0.name != "\(tested)Tests" }
}
