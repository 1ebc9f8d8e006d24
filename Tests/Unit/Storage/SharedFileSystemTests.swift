import TestSupport
import Testing

@testable import Storage

/// The magic numbers are those that `stat -f -c %t` prints on these file systems.
@Test(arguments: [
    (0x6969, "NFS"), (0x0bd0_0bd0, "Lustre"), (0x4750_4653, "GPFS"), (0x1983_0326, "BeeGFS"), (0xff53_4d42, "SMB"),
    (0xfe53_4d42, "SMB"), (0x5346_414f, "AFS"), (0x00c3_6400, "Ceph"),
])
func databasesAreNotSafeOn(_ magic: UInt32, _ name: String) {
    #expect(SharedFileSystem.of(magic: magic) { nil }?.name == name)
}

/// ext4, XFS, Btrfs, tmpfs, overlayfs, ZFS, and an unknown type.
@Test(arguments: [0xef53, 0x5846_5342, 0x9123_683e, 0x0102_1994, 0x794c_7630, 0x2fc1_2fc1, 0] as [UInt32])
func databasesAreSafeOn(_ magic: UInt32) {
    #expect(SharedFileSystem.of(magic: magic) { "fuse.sshfs" } == nil)
}

private let mounts = """
    22 28 0:21 / /proc rw,nosuid,nodev,noexec,relatime shared:13 - proc proc rw
    28 1 254:0 / / rw,relatime shared:1 - ext4 /dev/root rw
    90 28 0:52 / /home/a rw,nosuid,nodev,relatime shared:50 master:3 - fuse.sshfs a@host: rw,user_id=0
    91 28 0:53 / /srv rw,relatime - fuse.fuse-overlayfs fuse-overlayfs rw
    92 28 0:54
    """

@Test(
    arguments: [
        ("0:52", "sshfs"), ("0:53", nil), ("254:0", nil), ("0:54", nil), ("9:9", nil),
    ] as [(String, String?)])
func fuseIsClassifiedByMountType(_ device: String, _ name: String?) {
    let found = SharedFileSystem.of(magic: 0x6573_5546) { SharedFileSystem.mountedType(of: device, in: mounts) }
    #expect(found?.name == name)
}

@Test func missingDirectoryIsClassifiedByItsAncestor() throws {
    let folder = try Folder()
    for (path, ancestor) in [(folder.path + "/a/b/c", folder.path), ("/no-such-folder/a", "/"), ("no-such-folder/a", ".")] {
        #expect(SharedFileSystem.under(path) { $0 == ancestor ? 0x6969 : 0xef53 }?.name == "NFS", "\(path)")
    }
    #expect(SharedFileSystem.under("/proc/self") == nil)
}
