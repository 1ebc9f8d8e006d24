"""Two sites for the tests of shared jobs: `gpu` has the shared job `gpus`, on stand-ins for GPUs."""

import contextlib
import os
import pathlib
import signal
import sys

from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, SERVER, Sites
from testkit.standalone import gpu_stand_in

PATIENT = {"Mesh-Deadline": str(SECONDS - 5)}


def tenant_command(folder: pathlib.Path, name: str, *arguments: str, habits: tuple[str, ...] = ()) -> list[str]:
    (folder / "gpus").mkdir(exist_ok=True)
    return [sys.executable, gpu_stand_in.__file__, str(folder / "gpus"), name, "{gpuShare}", *habits, "--",
            *SERVER, "{socket}", "--name", name, "--label", name, *arguments]


def tenant(folder: pathlib.Path, name: str, gpus: float = 1, *arguments: str, habits: tuple[str, ...] = (),
           start: dict | None = None, **settings: object) -> dict:
    """A model's entry, whose servers run in the shared job."""
    return {"id": name, "capabilities": ["chat"], "start": {"sites": ["*"], "expectedSeconds": 5, **(start or {})},
            "backend": {"kind": "job", "sharedJob": "gpus", "gpus": gpus, "slots": 4,
                        "command": tenant_command(folder, name, *arguments, habits=habits)}, **settings}


class SharedSites(Sites):
    def __init__(self, folder: pathlib.Path, models: list[dict], environment: dict[str, str] | None = None,
                 settings: dict | None = None, **job: object):
        self.job = {"name": "gpus", "scheduler": "local", "gpus": 2, "orphanSeconds": 60, **job}
        super().__init__(folder, models, environment or {"HOME": str(folder)}, sharedJobs=[self.job],
                         **(settings or {}))

    def __exit__(self, *error: object) -> None:
        super().__exit__(*error)
        starts = self.starts()
        # Local jobs outlive their node.
        for start in starts if self.job["scheduler"] == "local" else []:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(int(start["job"]), signal.SIGTERM)
        assert not any(start["isOverbooked"] for start in starts)

    def starts(self, model: str | None = None) -> list[dict]:
        return [start for start in gpu_stand_in.starts(self.folder / "gpus") if model in (None, start["model"])]

    def running(self) -> dict[str, list[str]]:
        """The GPUs of each model of which a process is left."""
        return {start["model"]: start["gpus"] for start in self.starts() if start["isRunning"]}

    def shared(self) -> dict:
        return self.gpu.read("/mesh/jobs")["sharedJobs"][0]

    def await_problem(self, kind: str) -> dict:
        return wait_for(
            kind, lambda: next((found for found in self.shared()["problems"] if found["kind"] == kind), None), SECONDS)

    def answer(self, name: str, text: str = "Hello.") -> str:
        """Asks as a user of the site that has the GPUs."""
        response = self.gpu.ask(text, name, PATIENT)
        assert response.status_code == 200, response.text
        return response.json()["choices"][0]["message"]["content"]
