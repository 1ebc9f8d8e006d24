"""Makes the steps of a plan happen, and records them."""

from __future__ import annotations

import asyncio
import contextlib
import pathlib
import random
import signal
from collections.abc import Awaitable, Callable, Iterator

import httpx

from testkit.stand_ins.globus_emulation import ENDPOINT

from . import settings
from .batches import Batches
from .clients import Clients
from .federation import Federation
from .history import Fault, Kind, Nature
from .inference import Server
from .machine import DISK_MEGABYTES
from .plan import Step
from .topology import SITES

#: Under a CPU quota, a node runs for a share of each period, as under the kernel's own.
QUOTA_PERIOD_SECONDS = 0.1
QUOTA_SHARES = (0.02, 0.05, 0.1)
#: Sites refuse each other's users from 30 s on.
CLOCK_STEPS_SECONDS = (-120, -10, 10, 120)
DAYS_PASS_SECONDS = 2 * 86_400
GLOBUS_FAULTS: dict[str, dict[str, object]] = {
    "submissions fail": {"match": {"route": "submit"}, "status": 503},
    "submissions are slow": {"match": {"route": "submit"}, "delaySeconds": 3},
    "workers are lost": {"match": {"route": "submit"}, "workerLost": True},
    "tasks are lost": {"match": {"route": "submit"}, "lostTask": True},
    "polls are cut": {"match": {"route": "batch_status"}, "closeBefore": True},
    "the endpoint is offline": {"endpoint": ENDPOINT, "state": "offline"},
}


class NoServer(Exception):
    """All jobs of a model have ended, so a fault has no target. The checker sees whether new ones start."""


class Faults:
    def __init__(self, federation: Federation, clients: Clients, batches: Batches, program: pathlib.Path) -> None:
        """`program` is the one that an upgrade installs."""
        self.federation, self.clients, self.batches, self.program = federation, clients, batches, program
        self.recorder, self.nodes = federation.recorder, federation.nodes
        #: One fault at a time has a node's process: a node may take longer to stop than the plan allows for.
        self.process_locks = {site: asyncio.Lock() for site in SITES}
        #: Fatal requests and lines, which may take longer than the storm.
        self.followers: list[asyncio.Task[None]] = []
        self.actions: dict[Kind, Callable[[Step, random.Random], Awaitable[None]]] = {
            Kind.KILL: self.kill, Kind.RESTART: self.restart, Kind.UPGRADE: self.restart, Kind.PAUSE: self.pause,
            Kind.CPU_QUOTA: self.limit_cpu, Kind.PARTITION: self.partition, Kind.FULL_DISK: self.fill_disk,
            Kind.SLOW_DISK: self.slow_disk, Kind.CLOCK_STEP: self.step_clock, Kind.DAYS_PASS: self.pass_days,
            Kind.SILENT_NAME_SERVER: self.silence_name_server, Kind.RELOAD: self.reload,
            Kind.SERVER_DIES: self.kill_server, Kind.SERVER_HANGS: self.hang_server,
            Kind.ENGINE_HANGS: self.hang_server, Kind.SERVER_FAILS: self.fail_server, Kind.JOB_PAUSE: self.pause_job,
            Kind.GLOBUS_FAILS: self.fail_globus, Kind.FATAL_REQUEST: self.send_fatal_request,
            Kind.FATAL_LINE: self.send_fatal_line, Kind.JOB_SUSPENSION: self.suspend_job,
            Kind.EMPTY_LISTING: self.fail_scheduler, Kind.SCHEDULER_DOWN: self.fail_scheduler}

    async def run(self, steps: list[Step]) -> None:
        """Returns when the last fault has ended."""
        await asyncio.gather(*map(self.run_step, steps))

    async def run_step(self, step: Step) -> None:
        await asyncio.sleep(step.at - self.recorder.now())
        with contextlib.suppress(NoServer):
            await self.actions[step.kind](step, random.Random(step.seed))

    @contextlib.contextmanager
    def recorded(self, step: Step, detail: str = "", server: str = "") -> Iterator[None]:
        fault = Fault(step.kind, self.recorder.now(), site=step.site, peer=step.peer, model=step.model, server=server,
                      detail=detail)
        self.recorder.history.faults.append(fault)
        yield
        fault.ended = self.recorder.now()

    # Nodes

    async def kill(self, step: Step, _: random.Random) -> None:
        node = self.nodes[step.site]
        async with self.process_locks[step.site]:
            with self.recorded(step):
                node.kill()
                await asyncio.sleep(step.seconds)
                node.start()
                await node.wait_until_listening()

    async def restart(self, step: Step, _: random.Random) -> None:
        node = self.nodes[step.site]
        async with self.process_locks[step.site]:
            with self.recorded(step):
                await node.stop()
                await asyncio.sleep(step.seconds)
                if step.kind == Kind.UPGRADE:
                    node.program = self.program
                node.start()
                await node.wait_until_listening()

    async def pause(self, step: Step, _: random.Random) -> None:
        async with self.process_locks[step.site]:
            with self.recorded(step):
                await self.hold(step.site, step.seconds)

    async def limit_cpu(self, step: Step, chance: random.Random) -> None:
        share = chance.choice(QUOTA_SHARES)
        async with self.process_locks[step.site]:
            with self.recorded(step, f"{share:.0%} of the time"):
                end = self.recorder.now() + step.seconds
                while self.recorder.now() < end:
                    await self.hold(step.site, (1 - share) * QUOTA_PERIOD_SECONDS)
                    await asyncio.sleep(share * QUOTA_PERIOD_SECONDS)

    async def hold(self, site: str, seconds: float) -> None:
        self.nodes[site].send_signal(signal.SIGSTOP)
        await asyncio.sleep(seconds)
        self.nodes[site].send_signal(signal.SIGCONT)

    async def reload(self, step: Step, chance: random.Random) -> None:
        node = self.nodes[step.site]
        changed = settings.change(node.settings, step.site, chance)
        node.write_configuration()
        # A refused reload would test nothing.
        await node.command("check", node.configuration)
        await node.wait_until_listening()
        with self.recorded(step, ", ".join(changed)):
            node.send_signal(signal.SIGHUP)

    # Networks, disks and clocks

    async def partition(self, step: Step, chance: random.Random) -> None:
        one, other = self.nodes[step.site], self.nodes[step.peer]
        links = [(one.address, other.mesh_port), (other.address, one.mesh_port)][:chance.choice([1, 2, 2])]
        with self.recorded(step, "both ways" if len(links) == 2 else f"only the connections that {step.site} opens"):
            for source, port in links:
                self.federation.machine.set_cut(source, port, is_cut=True)
            await asyncio.sleep(step.seconds)
            for source, port in links:
                self.federation.machine.set_cut(source, port, is_cut=False)

    async def silence_name_server(self, step: Step, _: random.Random) -> None:
        with self.recorded(step):
            self.federation.machine.name_server.is_silent = True
            await asyncio.sleep(step.seconds)
            self.federation.machine.name_server.is_silent = False

    async def fill_disk(self, step: Step, _: random.Random) -> None:
        filler = self.nodes[step.site].disk / "filler"
        with self.recorded(step):
            with contextlib.suppress(OSError):
                await asyncio.to_thread(filler.write_bytes, bytes(DISK_MEGABYTES << 20))
            await asyncio.sleep(step.seconds)
            filler.unlink(missing_ok=True)

    async def slow_disk(self, step: Step, _: random.Random) -> None:
        flag = self.nodes[step.site].slow_disk_flag
        with self.recorded(step):
            flag.touch()
            await asyncio.sleep(step.seconds)
            flag.unlink(missing_ok=True)

    async def step_clock(self, step: Step, chance: random.Random) -> None:
        node = self.nodes[step.site]
        node.clock_error_seconds = chance.choice(CLOCK_STEPS_SECONDS)
        with self.recorded(step, f"{node.clock_error_seconds:+} s"):
            self.federation.set_clocks()
            await asyncio.sleep(step.seconds)
            node.clock_error_seconds = 0
            self.federation.set_clocks()

    async def pass_days(self, step: Step, _: random.Random) -> None:
        with self.recorded(step):
            self.federation.seconds_ahead += DAYS_PASS_SECONDS
            self.federation.set_clocks()

    # Servers

    def server_of(self, step: Step) -> Server:
        servers = self.federation.servers[step.site, step.model]
        if not servers:
            raise NoServer
        return servers[step.index % len(servers)]

    async def kill_server(self, step: Step, _: random.Random) -> None:
        self.server_of(step).die(f"killed at {self.recorder.now():.1f} s", step.seconds)
        await asyncio.sleep(step.seconds)

    async def hang_server(self, step: Step, _: random.Random) -> None:
        server = self.server_of(step)
        works = server.responds if step.kind == Kind.SERVER_HANGS else server.generates
        with self.recorded(step, server=server.name):
            works.clear()
            await asyncio.sleep(step.seconds)
            works.set()

    async def fail_server(self, step: Step, _: random.Random) -> None:
        server = self.server_of(step)
        with self.recorded(step, server=server.name):
            server.is_failing = True
            await asyncio.sleep(step.seconds)
            server.is_failing = False

    async def pause_job(self, step: Step, _: random.Random) -> None:
        server = self.server_of(step)
        with self.recorded(step, server=server.name):
            self.federation.cluster.signal_job(server, signal.SIGSTOP)
            await asyncio.sleep(step.seconds)
            self.federation.cluster.signal_job(server, signal.SIGCONT)

    async def suspend_job(self, step: Step, _: random.Random) -> None:
        server = self.server_of(step)
        with self.recorded(step, server=server.name), self.federation.cluster.suspended(server):
            await asyncio.sleep(step.seconds)

    async def fail_scheduler(self, step: Step, _: random.Random) -> None:
        flag = "down" if step.kind == Kind.SCHEDULER_DOWN else "empty"
        with self.recorded(step), self.federation.cluster.flag(flag):
            await asyncio.sleep(step.seconds)

    async def fail_globus(self, step: Step, chance: random.Random) -> None:
        name = chance.choice(list(GLOBUS_FAULTS))
        url = f"{self.federation.globus.url}/emulation/faults"
        async with httpx.AsyncClient(timeout=60, trust_env=False, verify=False) as client:
            with self.recorded(step, name):
                (await client.post(url, json=GLOBUS_FAULTS[name])).raise_for_status()
                await asyncio.sleep(step.seconds)
                (await client.delete(url)).raise_for_status()
                (await client.post(url, json={"endpoint": ENDPOINT, "state": "online"})).raise_for_status()

    # Prompts. Each death that they cause is recorded as a fault of its own.

    async def send_fatal_request(self, step: Step, chance: random.Random) -> None:
        self.followers.append(asyncio.create_task(self.clients.send_fatal(step.model, chance)))

    async def send_fatal_line(self, step: Step, chance: random.Random) -> None:
        natures = chance.sample([Nature.FATAL] + [Nature.PLAIN] * 11, 12)
        self.followers.append(asyncio.create_task(self.batches.run(chance.choice(SITES), step.model, natures, 4)))
