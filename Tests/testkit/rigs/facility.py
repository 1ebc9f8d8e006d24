"""Shared jobs whose GPUs can fail, whose loads can hang, and whose partitions can be full."""

import contextlib
import json
import os
import pathlib
import shlex
import signal
import sys

from testkit.processes import descendants, wait_for
from testkit.rigs.job_sites import SECONDS, Node
from testkit.rigs.shared_sites import SharedSites, tenant
from testkit.standalone import slurm_stand_in

#: Its arguments are the test's folder, the model's name, and the server's command.
LOAD_SCRIPT = """
for gpu in $(echo "$CUDA_VISIBLE_DEVICES" | tr , ' '); do
    if [ -e "$1/$SLURMD_NODENAME-$gpu.faulty" ]; then echo 'CUDA error: uncorrectable ECC error'; exit 1; fi
done
while [ -e "$1/$2.hangs" ]; do sleep 0.2; done
shift 2
exec "$@"
"""


def fallible_tenant(folder: pathlib.Path, name: str, gpus: float = 1, *arguments: str, **settings) -> dict:
    """A model whose load fails on a GPU that has the file `HOST-GPU.faulty`, and lasts while `NAME.hangs` exists."""
    (folder / "load.sh").write_text(LOAD_SCRIPT)
    entry = tenant(folder, name, gpus, *arguments, **settings)
    command = entry["backend"]["command"]
    server = command.index("--") + 1
    command[server:server] = ["/bin/sh", str(folder / "load.sh"), str(folder), name]
    return entry


def findings(node: Node) -> list[dict]:
    return json.loads(node.command("status", "--json").stdout)["findings"]


def await_finding(node: Node, words: str) -> dict:
    return wait_for(f"status says: {words}",
                    lambda: [finding for finding in findings(node) if words in finding["what"]], SECONDS)[0]


def refusal(node: Node, name: str, patience_seconds: int = 30) -> str:
    """The error's message; empty if the request is answered."""
    response = node.ask(name=name, headers={"Mesh-Deadline": str(patience_seconds)})
    return "" if response.is_success else response.json()["error"]["message"]


class Facility(SharedSites):
    """Its scheduler is a stand-in for Slurm."""

    def __init__(self, folder: pathlib.Path, models: list[dict], settings: dict | None = None, **job: object):
        self.slurm = folder / "slurm"
        self.slurm.mkdir()
        for name in ("sbatch", "squeue", "scancel"):
            command = shlex.join([sys.executable, slurm_stand_in.__file__, str(self.slurm), name])
            (self.slurm / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
            (self.slurm / name).chmod(0o755)
        environment = {"PATH": f"{self.slurm}:{os.environ['PATH']}", "HOME": str(folder), "VLLM_API_KEY": "key"}
        super().__init__(folder, models, environment, settings, scheduler="slurm", **job)

    def __exit__(self, *error: object) -> None:
        try:
            super().__exit__(*error)
        finally:
            for leader in [job["pid"] for job in self.submitted() if job["state"] in ("RUNNING", "COMPLETING")]:
                for pid in descendants(leader) | {leader}:
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)

    def fill(self, partition: str = "gpu") -> None:
        (self.slurm / f"{partition}.full").touch()

    def free(self, partition: str = "gpu") -> None:
        (self.slurm / f"{partition}.full").unlink()

    def submitted(self) -> list[dict]:
        return slurm_stand_in.read_jobs(self.slurm)

    def states(self) -> list[str]:
        return [job["state"] for job in self.submitted()]

    def await_states(self, *states: str) -> None:
        wait_for(f"the jobs are {states}", lambda: self.states() == list(states), SECONDS)
