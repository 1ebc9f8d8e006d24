"""Starts the nodes and servers of the topology, and ends them."""

from __future__ import annotations

import asyncio
import contextlib
import pathlib
import sqlite3
import subprocess
from collections.abc import Coroutine
from typing import Any

from testkit.processes import free_port, release_ports
from testkit.rigs.replicas import write_secret
from testkit.rigs.sites import COMPILER, Clock
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation

from .history import Recorder
from .inference import Server
from .jobs import Cluster
from .machine import Machine
from .node import Node
from .settings import PINNED_SHARE, Settings, model_entry, shared_job, swapped_model_entry
from .topology import DATA_MARK, OFFERS, SITES, SWAPPED_OFFERS, Offer

#: A node keeps this many usage statements, and no setting lowers the number.
STATEMENT_COUNT = 100_000


def fill_statements(node: Node) -> None:
    """Brings the table to its limit, so that growth beyond it shows. The clients would need days for that."""
    with contextlib.closing(sqlite3.connect(node.disk / "state/usage.db", timeout=60)) as database, database:
        database.executemany("INSERT INTO statements VALUES(NULL, 'earlier/n1', 0, 0, 0, 0, 0, '')",
                             [()] * STATEMENT_COUNT)


def compile_preload(library: pathlib.Path) -> None:
    source = pathlib.Path(__file__).with_name("preload.c")
    subprocess.run([COMPILER, "-O1", "-shared", "-fPIC", f'-DDATA_MARK="{DATA_MARK}"', source, "-o", library],
                   check=True)


class Federation:
    def __init__(self, recorder: Recorder, folder: pathlib.Path, programs: dict[str, pathlib.Path],
                 stack: contextlib.AsyncExitStack, shares_jobs: bool) -> None:
        """`programs` has the program that each site begins with. `stack` ends all that is started."""
        self.recorder, self.folder, self.stack = recorder, folder, stack
        self.shares_jobs = shares_jobs
        self.swapped_offers = SWAPPED_OFFERS if shares_jobs else ()
        stack.callback(release_ports)
        self.machine = Machine(stack)
        compile_preload(folder / "preload.so")
        #: The right time. It is ahead of the machine's by the days that have passed.
        self.clock = Clock(folder, name="world")
        self.seconds_ahead = 0
        self.nodes = {site: Node(recorder, site, programs[site], folder) for site in SITES}
        #: A second node of the founder's site, which takes no part in the other clients' work. It is never upgraded.
        self.replica = Node(recorder, SITES[0], programs[SITES[0]], folder, is_second=True)
        self.all_nodes = [*self.nodes.values(), self.replica]
        #: The servers of each site and model. Those of jobs come and go.
        self.servers: dict[tuple[str, str], list[Server]] = {}
        self.background: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        self.machine.install_filter()
        host = await self.machine.start_name_server(self.folder)
        for offer in OFFERS:
            self.nodes[offer.site].settings["models"].append(model_entry(offer, await self.start_backend(offer, host)))
        for offer in self.swapped_offers:
            command = self.cluster.server_command(offer.model)
            self.nodes[offer.site].settings["models"].append(swapped_model_entry(offer, command))
            self.servers[offer.site, offer.model] = self.cluster.servers[offer.model]
        secret = write_secret(self.folder / "site.secret")
        for node in (self.nodes[self.replica.site], self.replica):
            node.settings["siteSecretFile"] = secret
        for node in self.all_nodes:
            self.machine.mount_disk(node.disk)
            self.stack.push_async_callback(node.client.aclose)
            self.stack.callback(node.kill)
        self.stack.push_async_callback(self.end_background)
        founder, *members = self.all_nodes
        await self.start_node(founder, founder)
        for node in members:
            await self.start_node(node, founder)

    async def start_node(self, node: Node, founder: Node) -> None:
        await node.enroll(founder)
        node.settings["seeds"] = [other.settings["listen"]["mesh"] for other in self.nodes.values() if other != node]
        node.write_configuration()
        await node.command("check", node.configuration)
        node.start()
        self.run_in_background(node.supervise())
        await node.wait_until_listening()
        fill_statements(node)

    async def start_backend(self, offer: Offer, host: str) -> Settings:
        """Returns what the model's `backend` needs to find its servers."""
        node = self.nodes[offer.site]
        if offer.backend == "job":
            self.cluster = Cluster(self.recorder, offer, self.folder / "cluster", self.clock.environment)
            self.stack.push_async_callback(self.cluster.cancel_jobs)
            self.run_in_background(self.cluster.follow_jobs())
            self.servers[offer.site, offer.model] = self.cluster.servers[offer.model]
            node.environment["PATH"] = f"{self.cluster.commands}:{node.environment['PATH']}"
            if not self.shares_jobs:
                return {"command": self.cluster.server_command(offer.model)}
            node.settings["sharedJobs"] = [shared_job(offer)]
            return {"command": self.cluster.server_command(offer.model), "sharedJob": "gpus", "gpus": PINNED_SHARE}
        servers = [Server(self.recorder, offer.site, offer.model, f"{offer.model}-{number + 1}", free_port())
                   for number in range(offer.servers)]
        self.servers[offer.site, offer.model] = servers
        for server in servers:
            await server.listen()
        if offer.backend == "globusCompute":
            node.settings["globusCompute"] = self.start_globus()
            # Each task starts a Python, which takes long on a busy machine.
            return {"endpoint": ENDPOINT, "server": {"url": f"http://127.0.0.1:{servers[0].address}"},
                    "startSeconds": 20}
        urls = [f"http://{host}:{server.address}/v1" for server in servers]
        return {"urls": urls} if len(urls) > 1 else {"url": urls[0]}

    def start_globus(self) -> Settings:
        endpoint = {"id": ENDPOINT, "name": "storm", "workers": 8}
        self.globus = self.stack.enter_context(emulation(self.folder, endpoints=[endpoint]))
        secret = self.folder / "globus.secret"
        secret.touch(0o600)
        secret.write_text(SECRET)
        return {"clientId": CLIENT, "secretFile": str(secret), "statusSeconds": 5,
                "services": dict.fromkeys(("auth", "groups", "compute"), self.globus.url)}

    def all_servers(self) -> list[Server]:
        return [server for servers in self.servers.values() for server in servers]

    def set_clocks(self) -> None:
        self.clock.set(self.seconds_ahead)
        for node in self.all_nodes:
            node.clock.set(self.seconds_ahead + node.clock_error_seconds)

    def run_in_background(self, work: Coroutine[Any, Any, None]) -> None:
        self.background.append(asyncio.create_task(work))

    async def end_background(self) -> None:
        """Raises what a task has raised: a storm with a broken part must not pass."""
        for task in self.background:
            task.cancel()
        for server in self.all_servers():
            server.close("the end of the storm")
        for result in await asyncio.gather(*self.background, return_exceptions=True):
            if isinstance(result, Exception):
                raise result
