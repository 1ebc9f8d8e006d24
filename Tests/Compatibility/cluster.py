"""A stand-in for a cluster. Models name its programs without a path, so a stored state holds none of this machine."""

import contextlib
import json
import os
import pathlib
import shlex
import signal
import subprocess
import sys

from testkit.standalone import STANDALONE

PBS_COMMANDS = ("qsub", "qselect", "qstat", "qdel")
#: Commands that spend node-hours or end a job.
ACTIONS = ("qsub", "qdel", "start-server")
#: Runs the program on standard input, as `python3 -` does, but every key that it draws is the same.
WITH_FIXED_KEYS = "import secrets, sys; secrets.token_urlsafe = lambda _: 'k' * 43; exec(sys.stdin.read())"
SHARED_JOB = {"name": "gpus", "scheduler": "pbs", "gpus": 2}


def job_model(name: str, *server_arguments: str, scheduler: str = "pbs", **start: object) -> dict:
    """A model's entry, whose servers run as jobs of a `Cluster`. Each begins its answers with its process id."""
    backend = {"kind": "job", "scheduler": scheduler, "slots": 4,
               "command": ["job-server", "{socket}", "--name", name, *server_arguments]}
    return {"id": name, "backend": backend, "start": {"expectedSeconds": 600, **start}}


def tenant_model(name: str, gpus: float, **settings: object) -> dict:
    """A model's entry, whose servers run in `SHARED_JOB`."""
    entry = job_model(name)
    del entry["backend"]["scheduler"]
    entry["backend"] |= {"sharedJob": SHARED_JOB["name"], "gpus": gpus}
    return entry | settings


class Cluster:
    """PBS, the server of its jobs, and `start-server`, a start command that does nothing."""

    def __init__(self, folder: pathlib.Path):
        self.folder = folder.resolve()
        self.jobs = self.folder / "jobs"
        self.programs = self.folder / "bin"
        self.processes: list[subprocess.Popen] = []
        self.jobs.mkdir(parents=True)
        self.programs.mkdir()
        (self.folder / "actions").touch()
        self.environment = {"PATH": f"{self.programs}:{os.environ['PATH']}", "HOME": str(self.folder)}
        for name in PBS_COMMANDS:
            command = shlex.join([sys.executable, str(STANDALONE / "pbs_stand_in.py"), str(self.jobs), name])
            self.install(name, f'exec {command} "$@"')
        server = shlex.join([sys.executable, str(STANDALONE / "job_server.py")])
        self.install("job-server", f'exec {server} --label $$ "$@"')
        self.install("start-server", "")

    def install(self, name: str, commands: str) -> None:
        record = f'echo {name} "$@" >>{shlex.quote(str(self.folder / "actions"))}' if name in ACTIONS else ""
        (self.programs / name).write_text(f"#!/bin/sh\n{record}\n{commands}\n")
        (self.programs / name).chmod(0o755)

    def actions(self) -> list[str]:
        """The command line of every submission, cancellation and start so far."""
        return (self.folder / "actions").read_text().splitlines()

    def queue_new_jobs(self) -> None:
        (self.jobs / "full").touch()

    def fix_job_keys(self) -> None:
        """A job proves who it is with a key that it draws. With a fixed one, a second run passes for the first."""
        python = shlex.quote(sys.executable)
        self.install("python3", f'[ "$2" = - ] || exec {python} "$@"\n'
                                f'shift 2\nexec {python} -I -c {shlex.quote(WITH_FIXED_KEYS)} "$@"')

    def run_script(self, script: pathlib.Path, environment: dict[str, str]) -> int:
        """Returns the process id."""
        process = subprocess.Popen(["bash", script], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                                   env=os.environ | self.environment | environment, start_new_session=True)
        self.processes.append(process)
        return process.pid

    def export_job(self, job_id: str) -> dict:
        """What `resume_job` needs."""
        number = job_id.partition(".")[0]
        record = json.loads((self.jobs / f"{number}.json").read_text())
        return {"number": number, "options": record["options"], "at": record["at"],
                "isRunning": record["pid"] is not None, "script": (self.jobs / f"{number}.sh").read_text()}

    def resume_job(self, job: dict, environment: dict[str, str]) -> None:
        """Lets a job of another cluster go on here, with its id and its time of start."""
        script = self.jobs / f"{job['number']}.sh"
        # The stand-in numbers a new job by counting the scripts.
        for number in range(1, int(job["number"])):
            (self.jobs / f"{number}.sh").touch()
        script.write_text(job["script"])
        pid = self.run_script(script, environment) if job["isRunning"] else None
        script.with_suffix(".json").write_text(json.dumps({"pid": pid, "options": job["options"], "at": job["at"]}))

    def close(self) -> None:
        groups = {json.loads(path.read_text())["pid"] for path in self.jobs.glob("*.json")}
        groups |= {process.pid for process in self.processes}
        for group in groups - {None}:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(group, signal.SIGKILL)
        for process in self.processes:
            process.wait()
