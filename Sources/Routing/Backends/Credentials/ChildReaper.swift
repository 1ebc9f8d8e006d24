import Base
import CLinux
import Glibc

/// As process 1 of a container, the node inherits what its commands leave in the background, and must collect it when it ends.
public enum ChildReaper {
    /// Children whose status a `ProgramRun` waits for.
    private static let awaited = Locked<Set<pid_t>>([])

    /// To be called on SIGCHLD.
    public static func reapOrphans() {
        guard getpid() == 1 else { return }
        awaited.withLock { awaited in
            while case let pid = mesh_ended_child(0), pid > 0, !awaited.contains(pid) { waitpid(pid, nil, WNOHANG) }
        }
    }

    /// Starts a child that is not reaped here until `release`.
    ///
    /// - Parameter spawn: returns an error number and the child.
    static func protect(_ spawn: () -> (Int32, pid_t)) -> (Int32, pid_t) {
        awaited.withLock { awaited in
            let (error, pid) = spawn()
            if error == 0 { awaited.insert(pid) }
            return (error, pid)
        }
    }

    static func release(_ pid: pid_t) {
        awaited.withLock { _ = $0.remove(pid) }
        // The kernel shows one ended child at a time: this one may have hidden others.
        reapOrphans()
    }
}
