import API
import Base
import CLinux
import Glibc
import Gossip
import OperatingSystem
import Storage
import Trust

/// Operating system metrics of this process, under their standard Prometheus names.
struct ProcessMetrics: Sendable {
    private let startedAt = time(nil)

    func add(to page: inout MetricsPage) {
        page.family(.gauge, "meshnode_build_info", "Always 1; the labels identify the build.") {
            $0.add(["version": Version.text], 1)
        }
        var cpuTime = timespec()
        clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &cpuTime)
        page.family(.counter, "process_cpu_seconds_total", "CPU time used, in seconds.") {
            $0.add([:], Double(cpuTime.tv_sec) + Double(cpuTime.tv_nsec) * 1e-9)
        }
        page.gauge("process_start_time_seconds", "When the process started, seconds since 1970.", startedAt)
        if let bytes = residentBytes { page.gauge("process_resident_memory_bytes", "Memory in use.", bytes) }
        if let count = openFiles { page.gauge("process_open_fds", "Open files and connections.", count) }
        page.gauge("process_max_fds", "Limit on open files and connections.", mesh_descriptor_limit())
    }

    /// The second number of proc_pid_statm(5) counts pages.
    private var residentBytes: Int? {
        guard let bytes = try? PublicFile.read("/proc/self/statm") else { return nil }
        let numbers = String(decoding: bytes, as: UTF8.self).split(separator: " ")
        guard numbers.count > 1, let pages = Int(numbers[1]) else { return nil }
        return pages * sysconf(Int32(_SC_PAGESIZE))
    }

    private var openFiles: Int? {
        guard let directory = opendir("/proc/self/fd") else { return nil }
        defer { closedir(directory) }
        var count = 0
        while readdir(directory) != nil { count += 1 }
        // Exclude `.`, `..` and the descriptor that reads the directory.
        return max(0, count - 3)
    }
}

/// Metrics that show whether a node can persist its data.
struct StateMetrics: Sendable {
    /// The state directory.
    let directory: String
    let api: NodeAPI

    private var writers: [any DatabaseWriter] { api.registry.current.databaseWriters }

    /// Free disk space, in bytes.
    var freeBytes: UInt64 { mesh_free_bytes(directory) }
    /// The number of entries in memory that are waiting to be written.
    var queuedCount: Int { writers.reduce(0) { $0 + $1.waitingCount } }

    func add(to page: inout MetricsPage) {
        page.gauge(
            "meshnode_state_free_bytes", "Free space on the disk of the state directory.", freeBytes)
        page.family(
            .gauge, "meshnode_state_held",
            "Entries queued in memory for a database; a lasting backlog means a full disk."
        ) { series in
            for writer in writers { series.add(["file": writer.databaseName], writer.waitingCount) }
        }
        page.family(
            .counter, "meshnode_state_failures_total", "Times that a database could not be read or written."
        ) { series in
            let counts = Dictionary(DatabaseFailures.all.map { ($0.file, $0.count) }) { $1 }
            // Include databases without failures, because Prometheus does not count a series' first value as an increase.
            for file in Set(counts.keys).union(writers.map(\.databaseName)).sorted() {
                series.add(["file": file], counts[file] ?? 0)
            }
        }
    }
}
