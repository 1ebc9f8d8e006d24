import CLinux
import Glibc
import Synchronization

/// The program's version.
package enum Version {
    package static let text = "0.6.0"
    /// The version's date, for the manual pages.
    package static let date = "2027-01-06"
}

package enum Exit {
    /// Exits immediately, skipping exit handlers. Threads may still be using curl, OpenSSL and other libraries, and cleaning those up under them
    /// occasionally crashes.
    package static func leave(_ code: Int32) -> Never {
        LogOutput.shared.flush()
        fflush(nil)
        _exit(code)
    }
}

/// A core file would put the prompts, tokens and keys in memory on the disk.
package enum CoreFiles {
    /// Lowers only the soft limit, so that `prlimit --core=unlimited --pid PID` can allow a core file for debugging.
    package static func disable() {
        let resource = __rlimit_resource_t(RLIMIT_CORE.rawValue)
        var limit = rlimit()
        getrlimit(resource, &limit)
        limit.rlim_cur = 0
        setrlimit(resource, &limit)
    }
}

/// The Swift runtime looks up its threads in /proc whenever work waits, and traps without a message if one is not there.
package enum ProcFileSystem {
    /// What is wrong with /proc, and what to do; nil if it shows this process's PID namespace.
    package static var problem: String? {
        var bytes = [UInt8](repeating: 0, count: 16)
        let count = readlink("/proc/self", &bytes, bytes.count)
        guard !bytes.prefix(max(count, 0)).elementsEqual(String(getpid()).utf8) else { return nil }
        return "/proc is missing or belongs to another PID namespace, so this node can crash at any time: "
            + "mount its own (unshare --mount-proc, bwrap --proc /proc)"
    }
}

/// Reads environment variables. An empty variable counts as unset.
package enum Environment {
    package static func value(_ name: String) -> String? {
        guard let value = getenv(name), value.pointee != 0 else { return nil }
        return String(cString: value)
    }
}

/// Reads standard input to its end, or until a size limit is exceeded.
package enum StandardInput {
    package static func read(atMost limit: Int) -> [UInt8] {
        // The wait may be for a person, who must be able to end it with Ctrl-C.
        Signals.unblock()
        var bytes: [UInt8] = []
        var chunk = [UInt8](repeating: 0, count: 4096)
        while bytes.count <= limit {
            let count = Glibc.read(0, &chunk, chunk.count)
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { break }
            bytes += chunk[..<count]
        }
        return bytes
    }
}

/// A thread-safe flag that is raised once.
package final class Flag: Sendable {
    private let value = Atomic<Bool>(false)

    package init() {}
    package func raise() { value.store(true, ordering: .releasing) }
    package var isRaised: Bool { value.load(ordering: .acquiring) }
}

package func nanoseconds(_ seconds: Double) -> UInt64 { UInt64(max(0, seconds) * 1e9) }
