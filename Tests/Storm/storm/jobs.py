"""A cluster: the emulation's stand-in for Slurm, and a server of the storm in each of its jobs."""

from __future__ import annotations

import asyncio
import contextlib
import os
import pathlib
import shlex
import shutil
import signal
import sys

from processes import is_running

from .history import Recorder
from .inference import Server
from .topology import Offer

SCHEDULER = pathlib.Path(__file__).resolve().parents[3] / "Sources/Emulation/Globus/scheduler.py"
POLL_SECONDS = 0.25
#: Stands in for a server's process. It says where the storm is to listen, and which process attaches it.
ANNOUNCE = 'echo "$PPID $1" >"$2/$$.new" && mv "$2/$$.new" "$2/$$.job" && exec sleep infinity'


class Cluster:
    def __init__(self, recorder: Recorder, offer: Offer, folder: pathlib.Path, environment: dict[str, str]) -> None:
        """Jobs run with `environment` added to theirs."""
        self.recorder, self.offer, self.folder = recorder, offer, folder
        #: The servers of the running jobs, oldest first.
        self.servers: list[Server] = []
        #: For each server, the process that stands in for it and the one that attaches it.
        self.pids: dict[Server, tuple[int, int]] = {}
        self.commands = folder / "bin"
        self.commands.mkdir(parents=True)
        (self.commands / "python3").symlink_to(os.path.realpath(sys.executable))
        variables = [f"{name}={value}" for name, value in {**environment, "EMULATION_PID": os.getpid()}.items()]
        for name in ("sbatch", "squeue", "scancel"):
            shutil.copy(SCHEDULER, folder / name)
            command = shlex.join(["env", *variables, "python3", str(folder / name)])
            (self.commands / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
            (self.commands / name).chmod(0o755)

    @property
    def server_command(self) -> list[str]:
        return ["sh", "-c", ANNOUNCE, "server", "{socket}", str(self.folder)]

    async def follow_jobs(self) -> None:
        while True:
            for path in self.folder.glob("*.job"):
                attacher, socket = path.read_text().strip().split(" ", 1)
                path.unlink()
                server = Server(self.recorder, self.offer.site, self.offer.model, f"job-{path.stem}", socket)
                # Its job may have ended already.
                with contextlib.suppress(FileNotFoundError):
                    await server.listen()
                    self.servers.append(server)
                    self.pids[server] = (int(path.stem), int(attacher))
            for server in [server for server in self.servers if not is_running(self.pids[server][0])]:
                server.close(f"the end of {server.name}")
                self.servers.remove(server)
            await asyncio.sleep(POLL_SECONDS)

    def signal_job(self, server: Server, number: signal.Signals) -> None:
        if server in self.servers:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pids[server][1], number)

    async def cancel_jobs(self) -> None:
        """The scheduler kills a job whose record is gone, and then removes its script."""
        for record in self.folder.glob("jobs/*.json"):
            record.unlink(missing_ok=True)
        for _ in range(round(10 / POLL_SECONDS)):
            if not any(self.folder.glob("jobs/*.sh")):
                return
            await asyncio.sleep(POLL_SECONDS)
