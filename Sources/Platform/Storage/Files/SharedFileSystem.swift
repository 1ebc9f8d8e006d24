import CLinux
import Glibc
import Trust

/// A network or cluster file system. A node's databases must not be on one: SQLite's write-ahead log needs shared memory, which does not span
/// machines, and not every such file system honors locks (sqlite.org/wal.html, §3).
public struct SharedFileSystem: Equatable, Sendable {
    /// The common name, such as `NFS`.
    public let name: String

    /// The shared file system that holds a path, or its nearest existing ancestor; nil if it appears to be local.
    public static func under(_ path: String) -> SharedFileSystem? { under(path) { mesh_file_system($0) } }

    /// - Parameter magic: gives `f_type` of statfs(2) for a path that exists.
    static func under(_ path: String, magic: (String) -> UInt32) -> SharedFileSystem? {
        var existing = path.hasPrefix("/") ? path : "./" + path
        while access(existing, F_OK) != 0, let slash = existing.lastIndex(of: "/") {
            existing = slash == existing.startIndex ? "/" : String(existing[..<slash])
            if existing == "/" { break }
        }
        return of(magic: magic(existing)) { mountedType(of: existing) }
    }

    /// - Parameters:
    ///   - magic: `f_type` of statfs(2).
    ///   - mountedType: the type in /proc/self/mountinfo, such as `fuse.sshfs`; only called if `magic` is inconclusive.
    static func of(magic: UInt32, mountedType: () -> String?) -> SharedFileSystem? {
        if let name = names[magic] { return SharedFileSystem(name: name) }
        guard magic == fuse, let type = mountedType(), sharedFUSETypes.contains(where: { type.hasPrefix("fuse.\($0)") })
        else {
            return nil
        }
        return SharedFileSystem(name: String(type.dropFirst("fuse.".count)))
    }

    /// From linux/magic.h and the sources of out-of-tree file systems.
    private static let names: [UInt32: String] = [
        0x6969: "NFS", 0x0bd0_0bd0: "Lustre", 0x4750_4653: "GPFS", 0x1983_0326: "BeeGFS", 0xaad7_aaea: "PanFS",
        0xff53_4d42: "SMB", 0xfe53_4d42: "SMB", 0x517b: "SMB", 0x5346_414f: "AFS", 0x6b41_4653: "AFS", 0x00c3_6400: "Ceph",
        0x2003_0528: "OrangeFS", 0x7461_636f: "OCFS2", 0x0116_1970: "GFS2", 0x7375_7245: "Coda",
    ]
    private static let fuse: UInt32 = 0x6573_5546
    /// Type prefixes of shared FUSE file systems. Other FUSE mounts, such as the overlays of rootless containers, count as local.
    private static let sharedFUSETypes = [
        "sshfs", "nfs", "gluster", "ceph", "beegfs", "lustre", "daos", "dfuse", "s3fs", "gcsfuse", "rclone", "juicefs",
        "mfs",
        "lizardfs", "quobyte", "weka", "davfs", "cvmfs", "afs", "smb",
    ]

    private static func mountedType(of path: String) -> String? {
        var status = stat()
        guard stat(path, &status) == 0, let table = try? PublicFile.read("/proc/self/mountinfo") else { return nil }
        let device = "\(mesh_device_major(status.st_dev)):\(mesh_device_minor(status.st_dev))"
        return mountedType(of: device, in: String(decoding: table, as: UTF8.self))
    }

    /// - Parameters:
    ///   - device: `MAJOR:MINOR`.
    ///   - table: /proc/self/mountinfo (proc_pid_mountinfo(5)); the type follows the `-` separator field.
    static func mountedType(of device: String, in table: String) -> String? {
        for line in table.split(separator: "\n") {
            let columns = line.split(separator: " ")
            guard columns.count > 6, columns[2] == device, let dash = columns[6...].firstIndex(of: "-"),
                dash + 1 < columns.count
            else { continue }
            return String(columns[dash + 1])
        }
        return nil
    }
}
