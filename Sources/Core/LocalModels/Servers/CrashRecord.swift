import CLinux
import Trust

/// The servers that have died under one request.
public struct CrashRecord: Sendable, Equatable {
    public private(set) var count: Int
    /// How long the request had run when the last of them died.
    public private(set) var runNanoseconds: UInt64
    /// Whether the request is taken for the cause. No server gets it any more.
    public private(set) var isProven: Bool

    public init(count: Int = 0, runNanoseconds: UInt64 = 0, isProven: Bool = false) {
        self.count = count
        self.runNanoseconds = runNanoseconds
        self.isProven = isProven
    }

    /// Whether the request must run apart from other such requests.
    public var isSuspect: Bool { count > 0 }

    /// After this many crashes a request is refused even if each had other suspects too.
    private static let maxCount = 3

    /// - Parameter isOnlySuspect: whether the request was a suspect already, and no other may have caused this crash.
    public mutating func add(afterRunning nanoseconds: UInt64, isOnlySuspect: Bool) {
        count += 1
        runNanoseconds = nanoseconds
        isProven = isOnlySuspect || count >= Self.maxCount
    }

    public mutating func merge(_ other: CrashRecord) {
        if other.count > count { runNanoseconds = other.runNanoseconds }
        count = max(count, other.count)
        isProven = isProven || other.isProven
    }
}

/// Recognizes a request when it is sent again: the same user and the same body. It holds neither of them.
public struct RequestFingerprint: Hashable, Sendable {
    /// A hash of the user and the body's length. It is cheap, and tells nearly all requests apart.
    public let outline: Int
    private let digest: SHA256Digest

    public static func outline(user: String, bodyBytes: Int) -> Int {
        var hasher = Hasher()
        hasher.combine(user)
        hasher.combine(bodyBytes)
        return hasher.finalize()
    }

    public init(user: String, body: UnsafeRawBufferPointer, isForm: Bool) {
        outline = Self.outline(user: user, bodyBytes: body.count)
        digest = isForm ? Self.digest(ofForm: body) : Digest.sha256(body)
    }

    /// Leaves out the boundary, which SDKs draw anew for each retry.
    private static func digest(ofForm body: UnsafeRawBufferPointer) -> SHA256Digest {
        guard let start = body.baseAddress, let length = body.firstIndex(of: UInt8(ascii: "\r")), length > 0 else {
            return Digest.sha256(body)
        }
        var chained: [UInt8] = []
        var offset = length
        while offset < body.count {
            let end = memmem(start + offset, body.count - offset, start, length).map { UnsafeRawPointer($0) - start }
            let part = UnsafeRawBufferPointer(rebasing: body[offset..<(end ?? body.count)])
            chained = Digest.sha256(chained + Digest.sha256(part).hex.utf8)
            offset += part.count + length
        }
        return chained.withUnsafeBytes { Digest.sha256($0) }
    }
}
