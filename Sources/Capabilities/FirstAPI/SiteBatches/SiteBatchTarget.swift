import Globus

/// Where and how the batches of one model run.
package struct SiteBatchTarget: Sendable {
    /// UUID of the Globus Compute endpoint.
    package var endpoint: String
    /// JSON objects, as in `ComputeTaskRequest`.
    package var endpointConfig: String?
    package var userRuntime: String?
    /// With `.first`, the function receives only FIRST's payload and reports no progress.
    package var style: FunctionStyle
    /// UUID of the function; nil as long as it is not registered.
    package var function: @Sendable () -> String?
    /// The model's name on the server.
    package var upstreamModel: String
    var paths: SitePaths
    /// Maximum number of active batches per user on this node.
    var maxActivePerUser: Int
    /// The `server` object passed to MeshNode's function, as JSON.
    package var serverJSON: String
    /// How MeshNode's function reaches this node's API port; see `GlobusBackendSettings`.
    package var callbackURL: String
    package var callbackCA: String?
    package var callbackProxy: String?

    package init(
        endpoint: String, style: FunctionStyle, function: @escaping @Sendable () -> String?, upstreamModel: String,
        paths: SitePaths, maxActivePerUser: Int, serverJSON: String, callbackURL: String
    ) {
        self.endpoint = endpoint
        self.style = style
        self.function = function
        self.upstreamModel = upstreamModel
        self.paths = paths
        self.maxActivePerUser = maxActivePerUser
        self.serverJSON = serverJSON
        self.callbackURL = callbackURL
    }
}

/// The paths on a site's file system that batches may use.
package struct SitePaths: Sendable, Equatable {
    /// Paths must be below one of these directories; `{username}` is replaced with the user's name.
    package var directories: [String]

    static let maxBytes = 4096

    package init(directories: [String]) { self.directories = directories }

    /// The directories of one user.
    package func directories(of username: String) -> [String] {
        // A username that could escape the directory matches nothing.
        let isName = !username.isEmpty && !username.contains("/") && username != "." && username != ".."
        return directories.compactMap { directory in
            guard directory.contains("{username}") else { return directory }
            return isName ? directory.replacing("{username}", with: username) : nil
        }
    }

    /// For each of `directories(of:)`, the prefix that users cannot replace: up to the component with their name.
    package func roots(of username: String) -> [String] {
        SitePaths(
            directories: directories.map { directory in
                guard let name = directory.firstRange(of: "{username}") else { return directory }
                return String(directory[..<(directory[name.upperBound...].firstIndex(of: "/") ?? directory.endIndex)])
            }
        ).directories(of: username)
    }

    /// Why a path is not allowed; nil if it is. Symbolic links are resolved at the site, where the function checks again.
    package func fault(of path: String, username: String) -> String? {
        guard path.utf8.first == UInt8(ascii: "/") else { return "is not an absolute path" }
        guard path.utf8.count <= Self.maxBytes else { return "has more than \(Self.maxBytes) bytes" }
        guard path.unicodeScalars.allSatisfy({ $0.value >= 32 && $0.value != 127 }) else { return "has control characters" }
        let parts = path.split(separator: "/")
        guard !parts.contains(".."), !parts.contains(".") else { return "has . or .. in it" }
        let allowed = directories(of: username)
        let isBelow = allowed.contains { directory in
            let root = directory.split(separator: "/")
            return parts.count > root.count && parts.starts(with: root)
        }
        return isBelow
            ? nil : "is not below \(allowed.isEmpty ? "any directory of yours" : allowed.joined(separator: " or "))"
    }
}
