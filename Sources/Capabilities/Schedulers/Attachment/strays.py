"""Stops the parts of a server that do not descend from its job. Needs Python 3.9 and its standard library.

Slurm's daemon starts the tasks of `srun`, and a container's daemon those of `docker run`. Both outlive their client.
"""

from __future__ import annotations

import contextlib
import os
import pathlib
import re
import secrets
import shutil
import signal
import socket
import time

from attach import Log, descendants
from background import Task, run_command, send_signal

#: A server's processes inherit this variable, with a value that no other server has.
MARK_VARIABLE = "MESHNODE_SERVER_MARK"
#: `ServerCommand` in the node warns of the commands in which no container is found here.
CONTAINER_CLIENTS = ("docker", "podman", "podman-hpc", "nerdctl")
COMMAND_SECONDS = 30.0
#: How long Slurm's controller may hold up the end of a server that has shown no sign of `srun`.
OPTIONAL_LISTING_SECONDS = 2.0
#: The pause between two attempts doubles from the first of these to the second.
FIRST_PAUSE_SECONDS = 0.25
MAX_PAUSE_SECONDS = 8.0


def find_container_client(command: list[str]) -> list[str] | None:
    """The words before `run` in a command such as `env A=b docker --context c run IMAGE`."""
    if "run" not in command:
        return None
    client = command[:command.index("run")]
    programs = [os.path.basename(word) for word in client if "=" not in word and os.path.basename(word) != "env"]
    is_direct = programs and programs[0] in CONTAINER_CLIENTS and not {"compose", "exec"} & set(client)
    return client if is_direct else None


def read_process(pid: int, file: str) -> bytes:
    with contextlib.suppress(OSError):
        return pathlib.Path(f"/proc/{pid}/{file}").read_bytes()
    return b""


def find_orphaned_steps(listing: str) -> list[str]:
    """The steps in the output of `scontrol --oneliner show step` whose `srun` ran on this host, and has ended."""
    hosts = (socket.gethostname().partition(".")[0], os.environ.get("SLURMD_NODENAME"))
    steps = re.findall(r"^StepId=([0-9_+]+\.[0-9]+) .* SrunHost:Pid=(\S+):([1-9][0-9]*)", listing, re.MULTILINE)
    return [step for step, host, pid in steps if host.partition(".")[0] in hosts and not os.path.exists(f"/proc/{pid}")]


class Strays:
    """What one server may leave outside the job's processes."""

    def __init__(self, model: str, command: list[str], folder: str, log: Log) -> None:
        self.model = model
        self.log = log
        self.mark = secrets.token_hex(16)
        self.container_client = find_container_client(command)
        self.container_file = pathlib.Path(folder, f"{self.mark}.cid")
        self.may_have_steps = any(re.search(r"\bsrun\b", word) for word in command)
        self.attempt: Task | None = None
        self.next_attempt_at = 0.0
        self.pause_seconds = FIRST_PAUSE_SECONDS
        self.logged_problem = ""

    def prepare(self, command: list[str]) -> list[str]:
        """Runs in the keeper's process. Returns the command to start."""
        os.environ[MARK_VARIABLE] = self.mark
        # Otherwise `srun` answers a SIGINT with its tasks' states, and does not pass it on.
        os.environ["SLURM_DISABLE_STATUS"] = "1"
        if self.container_client is None:
            return command
        options_start = len(self.container_client) + 1
        return [*command[:options_start], "--cidfile", str(self.container_file), *command[options_start:]]

    def look_for_srun(self, keeper: int) -> None:
        self.may_have_steps |= any(read_process(pid, "comm").startswith(b"srun") for pid in descendants(keeper))

    def stop(self, processes: set[int], now: float) -> bool:
        """Returns whether all have ended, and never blocks. Call it when the server's own processes are gone."""
        if self.attempt is None:
            if now >= self.next_attempt_at:
                self.attempt = Task(self.try_to_stop, processes)
            return False
        problem = self.attempt.poll()
        if not problem:
            return problem is not None
        if problem != self.logged_problem:
            self.log.say(f"{self.model} still has its GPUs: {problem}")
            self.logged_problem = problem
        self.may_have_steps |= self.container_client is None
        self.attempt = None
        self.next_attempt_at = now + self.pause_seconds
        self.pause_seconds = min(2 * self.pause_seconds, MAX_PAUSE_SECONDS)
        return False

    # These run in a task's process. Each returns what may be left, or an empty text.

    def try_to_stop(self) -> str:
        return "; ".join(filter(None, [self.kill_marked(), self.remove_container(), self.cancel_steps()]))

    def kill_marked(self) -> str:
        """Without cgroups, Slurm loses sight of a task's daemons."""
        entry = f"{MARK_VARIABLE}={self.mark}".encode()
        pids = [int(name) for name in os.listdir("/proc") if name.isdigit()]
        marked = [pid for pid in pids if entry in read_process(pid, "environ").split(b"\0")]
        for pid in marked:
            send_signal(pid, signal.SIGKILL)
        # A dying process loses its variables before it closes its devices.
        while any(read_process(pid, "stat").rpartition(b") ")[2][:1] not in (b"", b"Z") for pid in marked):
            time.sleep(FIRST_PAUSE_SECONDS)
        return "it has left processes outside the job" if marked else ""

    def remove_container(self) -> str:
        # The client writes the id before it starts the container.
        if self.container_client is None or not self.container_file.exists():
            return ""
        if container := self.container_file.read_text().strip():
            outcome = run_command([*self.container_client, "rm", "-f", container], COMMAND_SECONDS)
            if outcome.problem and "no such container" not in outcome.output.lower():
                return f"its container {container} cannot be removed: {outcome.problem}"
        self.container_file.unlink(missing_ok=True)
        return ""

    def cancel_steps(self) -> str:
        job = os.environ.get("SLURM_JOB_ID")
        # A local job that runs inside a step shares Slurm's job with others, whose steps are not its business.
        is_batch_script = "SLURMD_NODENAME" in os.environ and "SLURM_STEP_ID" not in os.environ
        if not job or not is_batch_script or not shutil.which("scontrol"):
            return ""
        seconds = COMMAND_SECONDS if self.may_have_steps else OPTIONAL_LISTING_SECONDS
        listing = run_command(["scontrol", "--oneliner", "show", "step", job], seconds)
        if listing.problem:
            return f"Slurm does not list its steps: {listing.problem}" if self.may_have_steps else ""
        steps = find_orphaned_steps(listing.output)
        if not steps:
            return ""
        run_command(["scancel", "--signal=KILL", *steps], COMMAND_SECONDS)
        return f"Slurm has yet to end step {', '.join(steps)}"
