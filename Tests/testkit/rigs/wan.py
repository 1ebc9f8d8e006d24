"""Hosts that are far apart, on one machine: network namespaces whose packets one process delays, drops and counts."""

import collections
import contextlib
import dataclasses
import fcntl
import heapq
import multiprocessing
import os
import random
import select
import struct
import threading
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection

from testkit.rigs.namespace import Host, run

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
BYTES_PER_SECOND = 125_000_000
#: The size of a router's queue.
QUEUE_SECONDS = 0.1
#: One direction of a TCP connection: two addresses and two ports.
Flow = tuple[bytes, bytes, bytes, bytes]


@dataclasses.dataclass
class Count:
    """What one direction of a connection has carried, without headers."""

    total: int = 0
    #: The part that was sent before anything came back.
    first_flight: int = 0
    has_heard: bool = False


class Links:
    """The process that carries the packets."""

    def __init__(self, devices: dict[bytes, int], round_trip: float):
        self.devices, self.delay = devices, round_trip / 2
        self.loss = 0.0
        self.cuts: set[tuple[bytes, bytes]] = set()
        self.seen: set[Flow] = set()
        self.forgotten: set[Flow] = set()
        self.counts: dict[Flow, Count] = collections.defaultdict(Count)
        self.idle_at = dict.fromkeys(devices, 0.0)
        self.under_way: list[tuple[float, Flow, bytes]] = []

    def run(self, control: Connection) -> None:
        while True:
            wait = max(self.under_way[0][0] - time.monotonic(), 0) if self.under_way else None
            for source in select.select([control.fileno(), *self.devices.values()], [], [], wait)[0]:
                if source == control.fileno():
                    name, arguments = control.recv()
                    control.send(getattr(self, name)(*arguments))
                    continue
                with contextlib.suppress(BlockingIOError):
                    for _ in range(64):
                        self.take(os.read(source, 2048))
            while self.under_way and self.under_way[0][0] <= time.monotonic():
                _, (source, target, source_port, target_port), packet = heapq.heappop(self.under_way)
                reply = self.counts.get((target, source, target_port, source_port))
                if reply:
                    reply.has_heard = True
                os.write(self.devices[target], packet)

    def take(self, packet: bytes) -> None:
        flow = source, target, _, _ = packet[12:16], packet[16:20], packet[20:22], packet[22:24]
        if packet[0] != 0x45 or packet[9] != 6 or target not in self.devices:  # Only TCP over IPv4.
            return
        self.seen.add(flow)
        if size := len(packet) - 20 - (packet[32] >> 4) * 4:
            count = self.counts[flow]
            count.total += size
            count.first_flight += 0 if count.has_heard else size
        now = time.monotonic()
        if ((source, target) in self.cuts or flow in self.forgotten or random.random() < self.loss
                or self.idle_at[source] > now + QUEUE_SECONDS):
            return
        self.idle_at[source] = max(self.idle_at[source], now) + len(packet) / BYTES_PER_SECOND
        heapq.heappush(self.under_way, (self.idle_at[source] + self.delay, flow, packet))

    def set(self, name: str, value: object) -> None:
        setattr(self, name, value)

    def forget(self) -> None:
        self.forgotten |= self.seen

    def take_counts(self) -> dict[Flow, Count]:
        counts, self.counts = self.counts, collections.defaultdict(Count)
        return counts


def packed(host: Host) -> bytes:
    return bytes(map(int, host.address.split(".")))


class Network(contextlib.ExitStack):
    """Links of 1 Gbit/s between all hosts, which use cubic as Debian and RHEL do. Needs root."""

    def __init__(self, count: int, round_trip: float):
        super().__init__()
        self.hosts = [Host(f"w{os.getpid()}n{index}", f"10.78.0.{index + 1}") for index in range(count)]
        self.lock = threading.Lock()
        try:
            devices = {packed(host): self.add(host) for host in self.hosts}
            self.control, theirs = multiprocessing.Pipe()
            process = multiprocessing.get_context("fork").Process(
                target=Links(devices, round_trip).run, args=(theirs,), daemon=True)
            process.start()
            self.callback(process.kill)
        except BaseException:
            self.close()
            raise

    def add(self, host: Host) -> int:
        run("ip", "netns", "add", host.name)
        self.callback(run, "ip", "netns", "delete", host.name)
        with host.entered():
            device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
            self.callback(os.close, device)
            fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN | IFF_NO_PI))
            run("ip", "-batch", "-", text=f"""link set lo up
                link set wan up txqueuelen 20000
                address add {host.address}/32 dev wan
                route add 10.78.0.0/24 dev wan congctl cubic
                """.strip())
        return device

    def ask(self, name: str, *arguments: object):
        with self.lock:
            self.control.send((name, arguments))
            return self.control.recv()

    @contextlib.contextmanager
    def losing(self, fraction: float) -> Iterator[None]:
        self.ask("set", "loss", fraction)
        try:
            yield
        finally:
            self.ask("set", "loss", 0)

    @contextlib.contextmanager
    def without(self, host: Host, still_hears: bool = False) -> Iterator[None]:
        """All that a host sends is lost and, unless it still hears, all that is sent to it."""
        cuts = {(packed(host), packed(other)) for other in self.hosts}
        self.ask("set", "cuts", cuts if still_hears else cuts | {pair[::-1] for pair in cuts})
        try:
            yield
        finally:
            self.ask("set", "cuts", set())

    def forget_connections(self) -> None:
        """A firewall drops the packets of all connections that exist, and lets new ones pass."""
        self.ask("forget")

    def take_counts(self, source: Host, target: Host) -> list[Count]:
        """What each connection has carried from one host to another since the last call, the largest first."""
        found = [count for flow, count in self.ask("take_counts").items()
                 if flow[:2] == (packed(source), packed(target))]
        return sorted(found, key=lambda count: -count.total)
