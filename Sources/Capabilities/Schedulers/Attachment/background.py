"""Runs what may block beside a shared job's reports. Needs Python 3.9 and its standard library.

The job forks its keepers, which is not safe with threads. So each task is a process.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import subprocess
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from typing import NoReturn

from attach import descendants

PR_SET_CHILD_SUBREAPER = 36
MAX_OUTPUT_BYTES = 1 << 20


def adopt_orphans() -> bool:
    """Makes this process the parent of descendants that lose theirs, so that none gets out of sight."""
    try:
        import ctypes
        return bool(ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0)
    except (ImportError, OSError, AttributeError):
        return False


def send_signal(pid: int, number: int) -> None:
    with contextlib.suppress(OSError):
        os.kill(pid, number)


@dataclass
class Outcome:
    #: How the command has failed, with its last line; empty if it has not.
    problem: str
    output: str = ""


def run_command(command: list[str], timeout_seconds: float) -> Outcome:
    """For use in a task, which kills what is left of the command."""
    # A file rather than a pipe: a grandchild that keeps a pipe open could not be waited for.
    with tempfile.TemporaryFile() as file:
        try:
            code = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file).wait(timeout_seconds)
        except subprocess.TimeoutExpired:
            return Outcome(f"no result within {timeout_seconds:g} s")
        file.seek(max(file.seek(0, os.SEEK_END) - MAX_OUTPUT_BYTES, 0))
        output = file.read().decode(errors="replace")
    ending = f"exit code {code}" if code >= 0 else f"signal {-code}"
    return Outcome(": ".join([ending, *output.strip().splitlines()[-1:]]) if code else "", output)


class Task:
    """Calls a function in a child process. The function returns a problem, or an empty text."""

    def __init__(self, function: Callable[[], str], running: set[int]) -> None:
        """Adds the process to `running`. Whoever reaps it takes it out."""
        self.running = running
        self.result: str | None = None
        self.pid: int | None = None
        self.reader, writer = os.pipe()
        try:
            self.pid = os.fork()
            if self.pid == 0:
                self.run(function, writer)
            running.add(self.pid)
        except OSError as error:
            os.write(writer, f"it cannot be started: {error.strerror}".encode())
        os.close(writer)
        os.set_blocking(self.reader, False)

    @staticmethod
    def run(function: Callable[[], str], writer: int) -> NoReturn:
        try:
            adopt_orphans()
            try:
                result = function()
            except OSError as error:
                result = str(error)
            os.write(writer, f"{result}\n".encode()[:select.PIPE_BUF])
            # A process that hangs in a GPU's driver cannot be killed. Below this one, it passes for no server's.
            while leftovers := descendants(os.getpid()):
                for pid in leftovers:
                    send_signal(pid, signal.SIGKILL)
                os.wait()
        finally:
            os._exit(0)

    @property
    def has_processes(self) -> bool:
        return self.pid in self.running

    def poll(self) -> str | None:
        """The function's result; None while it runs."""
        if self.result is None:
            with contextlib.suppress(BlockingIOError):
                data = os.read(self.reader, select.PIPE_BUF)
                self.result = data.decode(errors="replace").strip() if data else "it ended without a result"
                os.close(self.reader)
        return self.result

    def kill(self) -> None:
        if self.pid and self.has_processes:
            for pid in [*descendants(self.pid), self.pid]:
                send_signal(pid, signal.SIGKILL)
