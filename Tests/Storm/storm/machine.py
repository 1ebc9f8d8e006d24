"""What a storm changes in its own network and mount namespaces: packet filter, disks and name server."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pathlib
import subprocess
from typing import Any, cast

from .history import Kind

DISK_MEGABYTES = 96
FILTER = """
table ip storm {
  set cuts { type ipv4_addr . inet_service; }
  chain input {
    type filter hook input priority 0; policy accept;
    ip saddr . tcp dport @cuts drop
    ip daddr . tcp sport @cuts drop
  }
}
"""


class Unavailable(Exception):
    """This machine does not allow it."""


def has_own_namespaces() -> bool:
    """scripts/storm names the namespaces that it has left. Those belong to the machine, and are never changed."""
    outer = os.environ.get("STORM_OUTER_NAMESPACES", "").split()
    return len(outer) == 2 and not any(os.readlink(f"/proc/self/ns/{kind}") in outer for kind in ("net", "mnt"))


def administer(*command: str | pathlib.Path, text: str | None = None) -> None:
    if not has_own_namespaces():
        raise Unavailable("they need root or user namespaces")
    try:
        result = subprocess.run(command, input=text, capture_output=True, text=True)
    except OSError as error:
        raise Unavailable(f"cannot run {command[0]}: {error.strerror}") from error
    if result.returncode != 0:
        raise Unavailable(f"{command[0]} failed: {result.stderr.strip()}")


class NameServer(asyncio.DatagramProtocol):
    """Knows every name as 127.0.0.1, unless it is silent."""

    is_silent = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.DatagramTransport, transport)

    def datagram_received(self, query: bytes, asker: Any) -> None:
        count = int(query.endswith(b"\0\1\0\1"))
        record = b"\xc0\x0c\0\1\0\1\0\0\0\1\0\4\x7f\0\0\1" * count
        if not self.is_silent:
            self.transport.sendto(query[:2] + b"\x81\x80\0\1\0%c\0\0\0\0" % count + query[12:] + record, asker)


class Machine:
    """Sets up what it can. `stack` undoes it."""

    def __init__(self, stack: contextlib.AsyncExitStack) -> None:
        self.stack = stack
        self.name_server = NameServer()
        #: The faults that cannot happen here, each with the reason.
        self.left_out: dict[Kind, str] = {}

    def mount_disk(self, folder: pathlib.Path) -> None:
        try:
            administer("mount", "-t", "tmpfs", "-o", f"size={DISK_MEGABYTES}m,mode=700", "disk", folder)
            self.stack.callback(administer, "umount", "--lazy", folder)
        except Unavailable as reason:
            self.left_out[Kind.FULL_DISK] = str(reason)

    def install_filter(self) -> None:
        try:
            administer("nft", "-f", "-", text=FILTER)
            self.stack.callback(administer, "nft", "delete", "table", "ip", "storm")
        except Unavailable as reason:
            self.left_out[Kind.PARTITION] = str(reason)

    async def start_name_server(self, folder: pathlib.Path) -> str:
        """Returns a host that means 127.0.0.1: a name if the storm has its own name server."""
        settings = folder / "resolv.conf"
        settings.write_text("nameserver 127.0.0.1\n")
        try:
            administer("mount", "--bind", settings, "/etc/resolv.conf")
        except Unavailable as reason:
            self.left_out[Kind.SILENT_NAME_SERVER] = str(reason)
            return "127.0.0.1"
        self.stack.callback(administer, "umount", "--lazy", "/etc/resolv.conf")
        transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(
            lambda: self.name_server, ("127.0.0.1", 53))
        self.stack.callback(transport.close)
        return "servers.test"

    def set_cut(self, source: str, port: int, is_cut: bool) -> None:
        """Drops, or passes again, all packets of the connections from an address to a port."""
        administer("nft", "add" if is_cut else "delete", "element", "ip", "storm", "cuts", f"{{ {source} . {port} }}")
