"""Runs one server on all hosts of a job. Its command has `{rank}`, and starts a worker on each further host.

`{rank}` is 0 on the job's first host. `{head}` is that host, and `{headPort}` a free port there, at which the workers
meet it. The word `{headless}` is `--headless` for a worker, and is left out on the first host.
"""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import socket
import subprocess
import threading
from dataclasses import dataclass

from attach import LOG_TAIL_BYTES, Log, Server

COMMAND_SECONDS = 60
#: Variables that describe one host, or the job as a whole, and would mislead a worker or the step that starts it.
OWN_VARIABLES = r"PBS_.*|(CUDA|ROCR|HIP)_VISIBLE_DEVICES|HOSTNAME|TMPDIR|VLLM_HOST_IP|SLURM_GPUS|SHLVL|PWD|OLDPWD|_"


@dataclass
class Host:
    name: str
    #: Its first line in PBS's file of hosts.
    index: int


def job_hosts() -> list[Host]:
    """The job's own host comes first."""
    if "SLURM_JOB_NODELIST" in os.environ:
        command = ["scontrol", "show", "hostnames", os.environ["SLURM_JOB_NODELIST"]]
        names = subprocess.check_output(command, text=True, timeout=COMMAND_SECONDS).split()
        names.sort(key=lambda name: name != os.environ.get("SLURMD_NODENAME"))
    elif "PBS_NODEFILE" in os.environ:
        with open(os.environ["PBS_NODEFILE"]) as file:
            names = file.read().split()
    else:
        raise OSError("this is no job of Slurm or PBS")
    return [Host(name, names.index(name)) for name in dict.fromkeys(names)]


def worker_variables() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not re.fullmatch(OWN_VARIABLES, name)}


class Worker:
    """A part of the server on another host. The scheduler ends it with the job."""

    def __init__(self, host: Host, command: list[str], log: Log) -> None:
        self.host, self.log = host, log
        #: PBS gives a task neither the caller's variables nor its output, so both pass through files in the home.
        self.script: str | None = None
        self.own_log = f"{log.path.removesuffix('.log')}.{host.index}.log"
        is_slurm = "SLURM_JOB_NODELIST" in os.environ
        launch = self.slurm_command(command) if is_slurm else self.pbs_command(command)
        self.process = subprocess.Popen(
            launch,
            env=worker_variables() if is_slurm else None,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        self.copier = threading.Thread(target=log.copy, args=(self.process.stdout,), daemon=True)
        self.copier.start()

    def slurm_command(self, command: list[str]) -> list[str]:
        cores = os.environ.get("SLURM_CPUS_PER_TASK")
        options = ["--nodes=1", "--ntasks=1", f"--nodelist={self.host.name}", "--export=ALL", "--mpi=none"]
        return ["srun", *options, *([f"--cpus-per-task={cores}"] if cores else []), *command]

    def pbs_command(self, command: list[str]) -> list[str]:
        self.script = f"{self.own_log}.sh"
        exports = [
            f"export {name}={shlex.quote(value)}" for name, value in worker_variables().items() if name.isidentifier()
        ]
        lines = [
            'rm -f "$0"',
            "umask 077",
            f"exec >>{shlex.quote(self.own_log)} 2>&1",
            *exports,
            f"cd {shlex.quote(os.getcwd())}",
            f"exec {shlex.join(command)}",
        ]
        with open(os.open(self.script, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
            file.write("\n".join(lines) + "\n")
        return ["pbsdsh", "-n", str(self.host.index), "--", "/bin/bash", self.script]

    def ending(self) -> str | None:
        if self.process.poll() is None:
            return None
        self.copier.join(1)
        with contextlib.suppress(OSError), open(self.own_log, "rb") as file:
            file.seek(max(os.fstat(file.fileno()).st_size - LOG_TAIL_BYTES, 0))
            self.log.write(file.read())
        return f"its worker on {self.host.name} has gone"

    def stop(self) -> None:
        self.process.terminate()
        if self.script:
            with contextlib.suppress(OSError):
                os.unlink(self.script)


class SpreadServer(Server):
    """A server that has failed as soon as one of its workers has ended."""

    def __init__(self, command: list[str], folder: str, log: Log) -> None:
        self.workers: list[Worker] = []
        super().__init__(command, folder, log)

    def start(self, command: list[str], environment: dict[str, str], log: Log) -> None:
        try:
            hosts = job_hosts()
            with socket.socket() as probe:
                probe.bind(("", 0))
                port: int = probe.getsockname()[1]
            commands = [for_rank(command, rank, hosts[0].name, port) for rank in range(len(hosts))]
            for rank in range(1, len(hosts)):
                self.workers.append(Worker(hosts[rank], commands[rank], log))
        except (OSError, subprocess.SubprocessError) as error:
            self.failure = f"its workers cannot be started: {error}"
            return
        super().start(commands[0], environment, log)

    def ending(self) -> str | None:
        own = super().ending()
        self.failure = self.failure or next(filter(None, (worker.ending() for worker in self.workers)), None)
        return own or self.failure

    def stop(self) -> None:
        for worker in self.workers:
            worker.stop()
        super().stop()


def for_rank(command: list[str], rank: int, head: str, port: int) -> list[str]:
    words = [word for word in command if rank > 0 or word != "{headless}"]
    values = {"{rank}": str(rank), "{head}": head, "{headPort}": str(port), "{headless}": "--headless"}
    for placeholder, value in values.items():
        words = [word.replace(placeholder, value) for word in words]
    return words
