"""Runs a command where a folder is, for it alone, on a file system of the network: `python network_mount.py FOLDER COMMAND…`.

The kernel is told of a mount such as sshfs makes, and what it asks is answered here: an empty folder. Takes root.
"""

import ctypes
import errno
import os
import struct
import subprocess
import sys
import threading

CLONE_NEWNS, MS_REC, MS_PRIVATE = 0x20000, 0x4000, 1 << 18
LOOKUP, FORGET, GETATTR, STATFS, INIT, ACCESS, BATCH_FORGET = 1, 2, 3, 17, 26, 34, 42
libc = ctypes.CDLL(None, use_errno=True)


def check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def answer(operation: int) -> tuple[int, bytes]:
    """An error number and the body, as linux/fuse.h has them."""
    if operation == INIT:
        return 0, struct.pack("<IIIIHHIIHHII24x", 7, 31, 65536, 0, 12, 9, 65536, 1, 0, 0, 0, 0)
    if operation == GETATTR:
        return 0, struct.pack("<QIIQ40x12xIIIIIII", 1, 0, 0, 1, 0o40755, 2, 0, 0, 0, 4096, 0)
    if operation == STATFS:
        return 0, struct.pack("<QQQQQIII28x", 1 << 30, 1 << 30, 1 << 30, 1 << 20, 1 << 20, 4096, 255, 4096)
    return (0 if operation == ACCESS else errno.ENOENT if operation == LOOKUP else errno.ENOSYS), b""


def serve(device: int) -> None:
    while True:
        try:
            request = os.read(device, 1 << 20)
        except OSError:
            return
        _, operation, unique = struct.unpack_from("<IIQ", request)
        if operation not in (FORGET, BATCH_FORGET):
            error, body = answer(operation)
            os.write(device, struct.pack("<IiQ", 16 + len(body), -error, unique) + body)


def main(folder: str, *command: str) -> int:
    check(libc.unshare(CLONE_NEWNS))
    check(libc.mount(None, b"/", None, MS_REC | MS_PRIVATE, None))
    device = os.open("/dev/fuse", os.O_RDWR | os.O_CLOEXEC)
    options = f"fd={device},rootmode=40000,user_id=0,group_id=0".encode()
    check(libc.mount(b"user@host:", folder.encode(), b"fuse.sshfs", 0, options))
    threading.Thread(target=serve, args=[device], daemon=True).start()
    return subprocess.run(command).returncode


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
