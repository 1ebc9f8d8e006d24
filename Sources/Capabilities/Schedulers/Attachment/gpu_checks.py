"""Runs a site's `gpuCheck` for the GPUs of a shared job. Needs Python 3.9 and its standard library."""

from __future__ import annotations

import math
import re

from attach import Log
from background import Task, run_command
from gpus import GPUSettings, name_gpus, restrict_to

CHECK_SECONDS = 60.0
#: A GPU that has passed at most this long before an order came is not checked for it.
FRESH_SECONDS = 10.0
#: The pause between the checks of a faulty GPU.
RECHECK_SECONDS = 60.0
MAX_TEXT_BYTES = 200


def printable(text: str) -> str:
    """The node rejects a report with any other text."""
    return re.sub("[^ -~]", "?", " ".join(text.split()))[:MAX_TEXT_BYTES]


class GPUChecks:
    """Knows GPUs by their positions. No method blocks. Without a command, every GPU passes."""

    def __init__(self, settings: GPUSettings, gpus: list[str] | None, log: Log, processes: set[int]) -> None:
        self.settings = settings
        self.gpus = gpus
        self.log = log
        self.processes = processes
        #: The latest check of each GPU, and the GPUs whose result has yet to come.
        self.tasks: dict[int, Task] = {}
        self.pending: set[int] = set()
        #: When each GPU's last result came, unless a server has run there since.
        self.checked_at: dict[int, float] = {}
        #: Why GPUs have failed their last check.
        self.faulty: dict[int, str] = {}

    def start_all(self) -> None:
        # GPUs beyond the declared number may be someone else's.
        declared = self.settings.count
        for gpu in range((declared or 0) if self.gpus is None else len(self.gpus[:declared])):
            self.start(gpu)

    def start(self, gpu: int) -> None:
        if not self.settings.check or gpu in self.pending or gpu in self.tasks and self.tasks[gpu].has_processes:
            return
        self.tasks[gpu] = Task(lambda: self.check(gpu), self.processes)
        self.pending.add(gpu)

    def check(self, gpu: int) -> str:
        """Runs in the task's process."""
        restrict_to(name_gpus(self.gpus, [gpu]))
        return run_command(["bash", "-c", self.settings.check], CHECK_SECONDS).problem

    def poll(self, now: float) -> None:
        for gpu in sorted(self.pending):
            problem = self.tasks[gpu].poll()
            if problem is not None:
                self.record(gpu, printable(problem), now)
        for gpu in self.faulty:
            if now - self.checked_at[gpu] >= RECHECK_SECONDS:
                self.start(gpu)

    def record(self, gpu: int, problem: str, now: float) -> None:
        self.pending.remove(gpu)
        self.checked_at[gpu] = now
        if problem:
            if gpu not in self.faulty:
                self.log.say(f"GPU {gpu} has failed its check: {problem}")
            self.faulty[gpu] = problem
        elif self.faulty.pop(gpu, None):
            self.log.say(f"GPU {gpu} passes its check again")

    def require(self, gpus: list[int], ordered_at: float) -> bool:
        """Starts the checks that an order needs, and returns whether all have passed.

        A result's age counts up to the order, so that it does not expire while a slower GPU is checked.
        """
        if not self.settings.check:
            return True
        due = [gpu for gpu in gpus if ordered_at - self.checked_at.get(gpu, -math.inf) > FRESH_SECONDS]
        for gpu in due:
            self.start(gpu)
        return not due and not any(gpu in self.pending or gpu in self.faulty for gpu in gpus)

    def on_used(self, gpus: list[int]) -> None:
        for gpu in gpus:
            self.checked_at.pop(gpu, None)

    def stop(self) -> None:
        for task in self.tasks.values():
            task.kill()
