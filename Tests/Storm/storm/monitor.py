"""Measures while a storm runs: the nodes' connections, resources and findings, and how busy the machine is."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import os
import pathlib
import re
import socket
import sqlite3
import sys
from typing import Any

import httpx

from testkit.processes import private_bytes

from .history import Connections, HealthSample, Recorder, Resources, Stall
from .node import Node
from .topology import OFFERS, SWAPPED_OFFERS

SAMPLE_SECONDS = 1
RESOURCE_SECONDS = 10
HEALTH_SECONDS = 3
#: The finding about a site that fails for several models names them only in its text, which cuts a long list short.
FAILING_MODELS = re.compile(r"attempts for (.*?)( and \d+ more)? in the last")
#: Shorter waits for a processor within one sample are normal.
STALL_SECONDS = 0.2
#: ESTABLISHED and SYN_SENT in /proc/net/tcp.
OPEN_STATES = ("01", "02")
LONG_LIVED_TABLES = ("totals", "disputes")


def open_read_only(path: pathlib.Path) -> contextlib.closing[sqlite3.Connection]:
    return contextlib.closing(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True, timeout=10))


def count_rows(path: pathlib.Path) -> dict[str, int]:
    """The rows of each table, but for those that are kept for longer than any storm."""
    with open_read_only(path) as database:
        tables = [name for name, in database.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
        return {name: database.execute(f'SELECT count(*) FROM "{name}"').fetchone()[0]
                for name in tables if name not in LONG_LIVED_TABLES}


def measure(node: Node, pid: int) -> dict[str, float]:
    state = node.disk / "state"
    rows = {path.name: count_rows(path) for path in state.glob("*.db")}
    statements = rows["usage.db"].pop("statements")
    return {
        "memory, MB": private_bytes(pid) / 1e6,
        "descriptors": len(os.listdir(f"/proc/{pid}/fd")),
        "threads": len(os.listdir(f"/proc/{pid}/task")),
        "database rows": sum(sum(tables.values()) for tables in rows.values()),
        "usage statements": statements,
        "write-ahead log, MB": max((path.stat().st_size for path in state.glob("*-wal")), default=0) / 1e6}


def add_finding(sample: HealthSample, finding: dict[str, Any]) -> None:
    sample.findings.append(finding["what"])
    if finding.get("model"):
        sample.models.append(finding["model"])
    elif finding.get("models"):
        sample.models += finding["models"]
    elif found := FAILING_MODELS.search(finding["what"]):
        sample.models += found[1].split(", ")
        if found[2]:
            sample.models += [offer.model for offer in OFFERS + SWAPPED_OFFERS if offer.site == finding["site"]]
    elif finding["name"] == "node" and (finding.get("alert") == "nodeLost" or "was lost" in finding["what"]):
        sample.lost_sites.append(finding["site"])


class Monitor:
    def __init__(self, recorder: Recorder, nodes: dict[str, Node]) -> None:
        self.recorder, self.nodes = recorder, nodes
        #: How long each thread has waited for a processor so far, in seconds.
        self.waited: dict[str, float] = {}

    async def watch_load(self) -> None:
        while True:
            before = self.recorder.now()
            await asyncio.sleep(SAMPLE_SECONDS)
            now = self.recorder.now()
            seconds = max(now - before - SAMPLE_SECONDS, self.longest_wait())
            if seconds >= STALL_SECONDS:
                self.recorder.history.stalls.append(Stall(now, round(seconds, 3)))
            self.count_connections()

    def longest_wait(self) -> float:
        """The longest that a thread of the storm or of a node has waited for a processor since the last call."""
        earlier, self.waited = self.waited, {}
        for pid in [os.getpid(), *(node.process.pid for node in self.nodes.values() if node.process)]:
            with contextlib.suppress(OSError):
                for thread in os.listdir(f"/proc/{pid}/task"):
                    with open(f"/proc/{pid}/task/{thread}/schedstat") as file:
                        self.waited[thread] = int(file.read().split()[1]) / 1e9
        return max((seconds - earlier.get(thread, seconds) for thread, seconds in self.waited.items()), default=0)

    def count_connections(self) -> None:
        sources = {f"{int.from_bytes(socket.inet_aton(node.address), sys.byteorder):08X}": site
                   for site, node in self.nodes.items()}
        ports = {f"{node.mesh_port:04X}": site for site, node in self.nodes.items()}
        with open("/proc/net/tcp") as file:
            rows = [line.split(None, 4) for line in file]
        counts = collections.Counter((sources.get(local[:8]), ports.get(remote[-4:]))
                                     for _, local, remote, state, _ in rows if state in OPEN_STATES)
        self.recorder.history.connections += [Connections(self.recorder.now(), site, peer, count)
                                              for (site, peer), count in counts.items() if site and peer]

    async def watch_health(self, node: Node) -> None:
        while True:
            await asyncio.sleep(HEALTH_SECONDS)
            began = self.recorder.now()
            # The node may be down or paused.
            with contextlib.suppress(httpx.HTTPError):
                health = await node.read("/mesh/health")
                sample = HealthSample(node.site, began, self.recorder.now())
                for finding in health.get("findings", []):
                    add_finding(sample, finding)
                self.recorder.history.health.append(sample)

    async def watch_resources(self) -> None:
        while True:
            await asyncio.sleep(RESOURCE_SECONDS)
            for site, node in self.nodes.items():
                if node.process and node.is_listening:
                    pid = node.process.pid
                    # The node may be killed meanwhile, or be paused while it has a lock.
                    with contextlib.suppress(OSError, AssertionError, sqlite3.Error):
                        amounts = await asyncio.to_thread(measure, node, pid)
                        self.recorder.history.resources.append(Resources(self.recorder.now(), site, pid, amounts))
