"""Limits a process to a share of one core."""

import contextlib
import os
import pathlib
import signal
import threading
import time
from collections.abc import Iterator

PERIOD_MICROSECONDS = 100_000
CGROUPS = pathlib.Path("/sys/fs/cgroup")


@contextlib.contextmanager
def cpu_quota(pid: int, share: float) -> Iterator[str]:
    """Uses a cgroup if this user may make one, and otherwise stops and continues the process. Gives the method."""
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(in_cgroup(pid, share))
            method = "cgroup"
        except OSError:
            stack.enter_context(stopped_in_turns(pid, share))
            method = "SIGSTOP"
        yield method


@contextlib.contextmanager
def in_cgroup(pid: int, share: float) -> Iterator[None]:
    """The group is made below the process's own, so the limits of that one still hold."""
    quota = round(share * PERIOD_MICROSECONDS)
    rows = [line.split(":", 2) for line in pathlib.Path(f"/proc/{pid}/cgroup").read_text().splitlines()]
    paths = {name: path.lstrip("/") for _, names, path in rows for name in names.split(",")}
    if "cpu" in paths:
        parent = CGROUPS / "cpu" / paths["cpu"]
        settings = {"cpu.cfs_period_us": f"{PERIOD_MICROSECONDS}", "cpu.cfs_quota_us": f"{quota}"}
    else:
        parent = CGROUPS / paths.get("", "")
        settings = {"cpu.max": f"{quota} {PERIOD_MICROSECONDS}"}
    group = parent / f"meshnode-bench-{pid}"
    group.mkdir()
    try:
        for name, value in {**settings, "cgroup.procs": f"{pid}"}.items():
            # The file must exist: only the kernel's own have an effect.
            with (group / name).open("r+") as file:
                file.write(value)
        try:
            yield
        finally:
            with contextlib.suppress(ProcessLookupError):
                (parent / "cgroup.procs").write_text(f"{pid}")
    finally:
        group.rmdir()


@contextlib.contextmanager
def stopped_in_turns(pid: int, share: float) -> Iterator[None]:
    is_over = threading.Event()
    period_seconds = PERIOD_MICROSECONDS / 1e6

    def take_turns() -> None:
        while not is_over.wait(period_seconds * share):
            os.kill(pid, signal.SIGSTOP)
            time.sleep(period_seconds * (1 - share))
            os.kill(pid, signal.SIGCONT)

    thread = threading.Thread(target=take_turns)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
