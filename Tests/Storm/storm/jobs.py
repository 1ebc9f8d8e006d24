"""A cluster: the emulation's stand-in for Slurm, and the storm's servers in its jobs."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import os
import pathlib
import shlex
import shutil
import signal
import sys
from collections.abc import Iterator

from testkit.processes import is_running

from .history import NEVER, Job, Load, Recorder
from .inference import Server
from .node import Node
from .topology import Offer

SCHEDULER = pathlib.Path(__file__).resolve().parents[3] / "Sources/Platform/Emulation/Globus/scheduler.py"
POLL_SECONDS = 0.25
#: Stands in for a server's process. It says where the storm is to listen, which job it is in, which
#: process attaches it, and its model.
ANNOUNCE = 'echo "$SLURM_JOBID $PPID $3 $1" >"$2/$$.new" && mv "$2/$$.new" "$2/$$.job" && exec sleep infinity'
#: Runs a command of the scheduler, with the faults whose files exist.
WRAPPER = """#!/bin/sh
cd {folder}
[ ! -e down ] || {{ echo "{name}: error: Unable to contact slurm controller" >&2; exit 1; }}
[ {name} = squeue ] || exec {command} "$@"
[ -e empty ] || {command} "$@" | while IFS='|' read -r id name state rest; do
    [ "$state" != RUNNING ] || [ ! -e "$id.suspended" ] || state=SUSPENDED
    echo "$id|$name|$state|$rest"
done
"""


class Cluster:
    def __init__(self, recorder: Recorder, offer: Offer, folder: pathlib.Path, environment: dict[str, str]) -> None:
        """Jobs run with `environment` added to theirs."""
        self.recorder, self.offer, self.folder = recorder, offer, folder
        #: The servers of the running jobs by their model, oldest first.
        self.servers: dict[str, list[Server]] = collections.defaultdict(list)
        #: For each server, the process that stands in for it and the one that attaches it.
        self.pids: dict[Server, tuple[int, int]] = {}
        self.loads: dict[Server, Load] = {}
        self.commands = folder / "bin"
        self.commands.mkdir(parents=True)
        (self.commands / "python3").symlink_to(os.path.realpath(sys.executable))
        variables = [f"{name}={value}" for name, value in {**environment, "EMULATION_PID": os.getpid()}.items()]
        for name in ("sbatch", "squeue", "scancel"):
            shutil.copy(SCHEDULER, folder / name)
            command = shlex.join(["env", *variables, "python3", str(folder / name)])
            (self.commands / name).write_text(
                WRAPPER.format(folder=shlex.quote(str(folder)), name=name, command=command))
            (self.commands / name).chmod(0o755)

    def server_command(self, model: str) -> list[str]:
        return ["sh", "-c", ANNOUNCE, "server", "{socket}", str(self.folder), model]

    async def follow_jobs(self) -> None:
        while True:
            for path in self.folder.glob("*.job"):
                await self.start_server(path)
            for servers in self.servers.values():
                for server in [server for server in servers if not is_running(self.pids[server][0])]:
                    server.close(f"the end of {server.name}")
                    servers.remove(server)
                    self.loads[server].ended = self.recorder.now()
            await asyncio.sleep(POLL_SECONDS)

    async def start_server(self, announcement: pathlib.Path) -> None:
        fields = dict(zip(("job", "attacher", "model", "socket"), announcement.read_text().strip().split(" ", 3)))
        announcement.unlink()
        server = Server(self.recorder, self.offer.site, fields["model"], f"job-{announcement.stem}", fields["socket"])
        # Its job may have ended already.
        with contextlib.suppress(FileNotFoundError):
            await server.listen()
            self.servers[server.model].append(server)
            self.pids[server] = (int(announcement.stem), int(fields["attacher"]))
            self.loads[server] = Load(fields["job"], server.model, self.recorder.now())
            self.recorder.history.loads.append(self.loads[server])

    def signal_job(self, server: Server, number: signal.Signals) -> None:
        if server in self.servers[server.model]:
            with contextlib.suppress(ProcessLookupError):
                # A shared job has a second process, which starts the one that attaches.
                os.killpg(os.getpgid(self.pids[server][1]), number)

    @contextlib.contextmanager
    def flag(self, name: str) -> Iterator[None]:
        (self.folder / name).touch()
        yield
        (self.folder / name).unlink(missing_ok=True)

    @contextlib.contextmanager
    def suspended(self, server: Server) -> Iterator[None]:
        with self.flag(f"{self.loads[server].job}.suspended"):
            self.signal_job(server, signal.SIGSTOP)
            yield
            self.signal_job(server, signal.SIGCONT)

    async def read_jobs(self, node: Node) -> list[Job]:
        """The node is asked first, so that it cannot have counted a later moment than the scheduler."""
        listing = await node.read("/mesh/jobs")
        [owner] = listing.get("sharedJobs") or listing["models"]
        records = {record["id"]: record for record in owner["jobs"]}
        squeue = await asyncio.create_subprocess_exec(self.commands / "squeue", stdout=asyncio.subprocess.PIPE)
        jobs = {}
        for line in (await squeue.communicate())[0].decode().splitlines():
            name, _, state, _, _, seconds, *_ = line.split("|")
            jobs[name] = Job(name, state == "RUNNING", float(seconds))
        for name, record in records.items():
            if name:
                job = jobs.setdefault(name, Job(name, is_running=False, seconds=NEVER))
                job.state_at_node = record["state"]
                job.detail = record["detail"] or ""
                job.counted_seconds = record["nodeHours"] * 3600
        return list(jobs.values())

    async def cancel_jobs(self) -> None:
        """The scheduler kills a job whose record is gone, and then removes its script."""
        for record in self.folder.glob("jobs/*.json"):
            record.unlink(missing_ok=True)
        for _ in range(round(10 / POLL_SECONDS)):
            if not any(self.folder.glob("jobs/*.sh")):
                return
            await asyncio.sleep(POLL_SECONDS)
