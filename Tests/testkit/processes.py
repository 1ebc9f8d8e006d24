"""Processes as the kernel shows them: children, listening ports, and bounded waits. Nothing here sleeps for luck."""

import contextlib
import os
import pathlib
import random
import socket
import time
from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

POLL_SECONDS = 0.05
Value = TypeVar("Value")
_port_holders: list[socket.socket] = []


class TimedOut(AssertionError):
    """What was waited for did not happen within its bound."""


def wait_for(what: str, probe: Callable[[], Value], seconds: float) -> Value:
    """Calls `probe` until its result is true and returns that; an error in `probe` counts as not yet."""
    deadline = time.monotonic() + seconds
    problem: Exception | None = None
    while True:
        try:
            if value := probe():
                return value
            problem = None
        except Exception as error:  # noqa: BLE001 - whatever it is, it is shown when the time is up
            problem = error
        if time.monotonic() >= deadline:
            raise TimedOut(f"not within {seconds:g} s: {what}" + (f" ({problem!r})" if problem else ""))
        time.sleep(POLL_SECONDS)


def is_running(pid: int) -> bool:
    """A zombie has ended, unless it has other threads: until the last of them ends, its ports and locks are taken."""
    try:
        fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return False
    state, threads = fields[0], int(fields[17])
    return state not in ("Z", "X") or threads > 1


def descendants(root: int) -> set[int]:
    children: dict[int, list[int]] = {}
    for entry in os.listdir("/proc"):
        if entry.isdigit():
            try:
                stat = pathlib.Path(f"/proc/{entry}/stat").read_text()
            except OSError:
                continue
            children.setdefault(int(stat.rpartition(")")[2].split()[1]), []).append(int(entry))
    found: set[int] = set()
    waiting = [root]
    while waiting:
        for child in children.get(waiting.pop(), []):
            if child not in found:
                found.add(child)
                waiting.append(child)
    return found


def wait_until_gone(pids: Iterable[int], seconds: float) -> None:
    remaining = set(pids)

    def none_left() -> bool:
        remaining.intersection_update({pid for pid in remaining if is_running(pid)})
        return not remaining

    try:
        wait_for("processes ended", none_left, seconds)
    except TimedOut:
        raise AssertionError(f"still running after {seconds:g} s: {[command_line(pid) for pid in remaining]}") from None


def command_line(pid: int) -> list[str]:
    try:
        return pathlib.Path(f"/proc/{pid}/cmdline").read_bytes().decode(errors="replace").split("\0")[:-1]
    except OSError:
        return []


def listening_ports(pid: int) -> set[int]:
    """The TCP ports on which a process listens (IPv4)."""
    inodes = set()
    try:
        for descriptor in os.listdir(f"/proc/{pid}/fd"):
            try:
                target = os.readlink(f"/proc/{pid}/fd/{descriptor}")
            except OSError:
                continue
            if target.startswith("socket:["):
                inodes.add(target[8:-1])
    except OSError:
        return set()
    ports = set()
    for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:]:
        fields = line.split()
        if fields[3] == "0A" and fields[9] in inodes:
            ports.add(int(fields[1].rpartition(":")[2], 16))
    return ports


def free_port() -> int:
    """A port that stays reserved until `release_ports`, also while no server listens on it.

    It is below the ports that the kernel gives to connections, and below those that `up` and `connect` choose.
    """
    while True:
        holder = socket.socket()
        try:
            holder.bind(("127.0.0.1", random.randrange(12_000, 20_000)))
        except OSError:
            holder.close()
            continue
        _share_with_servers(holder)
        _port_holders.append(holder)
        return holder.getsockname()[1]


def reserve_port(port: int) -> socket.socket:
    """Reserves a port on which `meshnode` listens, so that no other test gets it when that process has ended."""
    holder = socket.socket()
    _port_holders.append(holder)
    _share_with_servers(holder)
    holder.bind(("127.0.0.1", port))
    return holder


def _share_with_servers(holder: socket.socket) -> None:
    """Servers set one of these options, and can then bind the port. A search for a free port sets neither, and cannot.

    The holder does not listen, so connections are refused while there is no server.
    """
    for option in (socket.SO_REUSEADDR, socket.SO_REUSEPORT):
        holder.setsockopt(socket.SOL_SOCKET, option, 1)


def release_ports() -> None:
    while _port_holders:
        _port_holders.pop().close()


def bytes_on_the_way(connection: socket.socket) -> tuple[int, int]:
    """What the kernel holds of what was sent to a client on this machine: at the sender's socket, and at its own (IPv4)."""
    near, far = f"{connection.getsockname()[1]:04X}", f"{connection.getpeername()[1]:04X}"
    sent = received = 0
    for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:]:
        fields = line.split()
        ports = [address.rpartition(":")[2] for address in fields[1:3]]
        if ports == [far, near]:
            sent = int(fields[4].partition(":")[0], 16)
        if ports == [near, far]:
            received = int(fields[4].partition(":")[2], 16)
    return sent, received


@contextlib.contextmanager
def dialled(address: tuple[str, int], seconds: float = 10, **more: object) -> Iterator[socket.socket]:
    """A connection that sends at once: beside Nagle's algorithm the kernel would keep each TLS request back for 40 ms."""
    with socket.create_connection(address, timeout=seconds, **more) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        yield connection


def private_bytes(pid: int) -> int:
    """Memory that a process has for itself, without the pages of programs and libraries."""
    for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("RssAnon:"):
            return int(line.split()[1]) * 1024
    raise AssertionError(f"no RssAnon for {pid}")
