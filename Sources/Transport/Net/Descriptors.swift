import CLinux
import Synchronization

/// Keeps the last file descriptors for operators, logs and databases.
///
/// The kernel hands out the lowest free number, so a new descriptor's number shows how many are open at least. Nothing has to be counted.
public enum Descriptors {
    private static let allowed = Atomic<Int>(Int(Int32.max))

    /// How many may be open.
    public static var limit: Int { allowed.load(ordering: .relaxed) }

    /// Raises the soft limit to the hard one, up to a million, and keeps the reserve from now on.
    public static func raiseLimit() {
        mesh_raise_descriptor_limit(1 << 20)
        allowed.store(Int(min(mesh_descriptor_limit(), 1 << 30)), ordering: .relaxed)
    }

    /// Whether a new client has to take the place of an idle one.
    static func isScarce(_ descriptor: Int32) -> Bool { descriptor >= limit / 4 * 3 }
    static func allowsOutgoing(_ descriptor: Int32) -> Bool { descriptor < limit - min(limit / 8, 128) }
    /// Whether a scarce descriptor may be a client's at all: beyond this, only files are opened.
    static func allowsIncoming(_ descriptor: Int32) -> Bool { descriptor < limit - min(limit / 16, 64) }
}
