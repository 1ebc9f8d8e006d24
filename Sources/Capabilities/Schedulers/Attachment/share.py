"""Starts and stops the servers of a shared job, as its node orders. Needs Python 3.9 and its standard library.

An order names a model and GPUs. The command is the one that came with the job's script. Each server has a process of
its own, its keeper, which attaches it exactly as a job with one server does.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import shutil
import signal
import tempfile
import time
import traceback
from dataclasses import asdict, dataclass
from typing import NoReturn

from attach import Job, Log, Refused, Setup, Site, descendants
from background import adopt_orphans, send_signal
from gpu_checks import GPUChecks, printable
from gpus import GPUSettings, find_gpus, name_gpus, restrict_to
from strays import Strays

#: Shares of a GPU are counted in thousandths.
WHOLE = 1000
REPORT_SECONDS = 0.5
POLL_SECONDS = 0.05
#: A keeper that has not ended this long after the order to stop is killed.
STOP_SECONDS = 15.0
#: A job that ends waits this long for a scheduler or a container's daemon to stop its servers.
EXIT_SECONDS = 60.0


@dataclass
class Order:
    name: str
    model: str
    #: Positions among the job's GPUs, and the share of each.
    gpus: list[int]
    share: int


@dataclass
class Tenant:
    """A server of which processes may be left."""

    order: Order
    keeper: int
    strays: Strays
    #: How its keeper has ended; None while that runs.
    ending: str | None = None
    stop_ordered_at: float | None = None


def probe_gpus(verdict: str, settings: GPUSettings, log: Log) -> str:
    """Completes the verdict of a probe that has passed so far. The node reads the number at its end."""
    gpus = find_gpus()
    checks = GPUChecks(settings, gpus, log, processes=set())
    checks.start_all()
    while checks.pending:
        time.sleep(POLL_SECONDS)
        checks.poll(time.monotonic())
    if checks.faulty:
        gpu = min(checks.faulty)
        return f"probe failed: GPU {gpu} fails gpuCheck: {checks.faulty[gpu]}"
    return verdict if gpus is None else f"{verdict}; GPUs: {len(gpus)}"


def digest(command: list[str]) -> str:
    return hashlib.sha256("\0".join(command).encode()).hexdigest()[:16]


class SharedJob(Job):
    def __init__(self, site: Site, setup: Setup, log: Log, commands: dict[str, list[str]],
                 gpu_settings: GPUSettings) -> None:
        super().__init__(site, setup, log)
        self.gpu_settings = gpu_settings
        self.commands = commands
        self.digests = {model: digest(command) for model, command in commands.items()}
        self.gpus = find_gpus()
        self.tenants: dict[str, Tenant] = {}
        #: How the servers have ended that are still ordered.
        self.ended: dict[str, str] = {}
        #: What `setup` has left running, and the job's own tasks.
        self.helpers = set(descendants(os.getpid()))
        self.checks = GPUChecks(gpu_settings, self.gpus, log, self.helpers)
        #: When each order first had room.
        self.had_room_at: dict[str, float] = {}

    def serve(self, folder: str) -> int:
        status = self.introduce()
        if status is not None:
            return status
        if not adopt_orphans():
            self.log.say("this Python has no ctypes, so the processes that a crashed server leaves cannot be found")
        try:
            status = self.check_all_gpus()
            return self.follow_node(folder) if status is None else status
        finally:
            self.checks.stop()
            deadline = time.monotonic() + EXIT_SECONDS
            while self.tenants and (time.monotonic() < deadline or descendants(os.getpid(), without=self.helpers)):
                self.stop_all_but(set())
                self.collect_ended()
                time.sleep(POLL_SECONDS)

    def check_all_gpus(self) -> int | None:
        """Returns the exit code if the job is not to go on. Without an inventory, it gets no orders meanwhile."""
        self.checks.start_all()
        while self.checks.pending:
            time.sleep(REPORT_SECONDS)
            self.checks.poll(time.monotonic())
            stop = self.report("ending" if self.warnings else "loading")
            if stop or self.warnings:
                return self.stop(stop)
        return None

    def follow_node(self, folder: str) -> int:
        reported_at = 0.0
        is_ending = False
        while True:
            if self.warnings and not is_ending:
                is_ending = True
                for tenant in self.tenants.values():
                    if tenant.ending is None:
                        send_signal(tenant.keeper, signal.SIGTERM)
            # The signal that ends a job also ends its checks, which says nothing of the GPUs.
            if not self.warnings:
                self.checks.poll(time.monotonic())
            if self.collect_ended() or time.monotonic() - reported_at >= REPORT_SECONDS:
                stop = self.report("ending" if self.warnings else "listening", inventory=self.inventory())
                if stop or is_ending and not self.tenants or self.warnings > 1:
                    return self.stop(stop)
                reported_at = time.monotonic()
                # A node that has just started has no orders yet.
                if self.site.orders is not None:
                    self.carry_out([Order(**order) for order in self.site.orders], folder)
            time.sleep(POLL_SECONDS)

    def inventory(self) -> dict[str, object]:
        names = {} if self.gpus is None else {"names": [printable(name) for name in self.gpus]}
        return {"gpus": None if self.gpus is None else len(self.gpus), "commands": self.digests, "ended": self.ended,
                "servers": [asdict(tenant.order) for tenant in self.tenants.values()],
                "faulty": {str(gpu): reason for gpu, reason in self.checks.faulty.items()}, **names}

    def carry_out(self, orders: list[Order], folder: str) -> None:
        names = {order.name for order in orders}
        self.ended = {name: ending for name, ending in self.ended.items() if name in names}
        self.had_room_at = {name: moment for name, moment in self.had_room_at.items() if name in names}
        self.stop_all_but(names)
        for order in orders:
            if order.name in self.tenants or order.name in self.ended or self.warnings:
                continue
            if problem := self.problem_with(order):
                self.ended[order.name] = problem
            elif self.has_room_for(order) and self.require_checks(order):
                self.checks.on_used(order.gpus)
                self.start(order, folder)

    def problem_with(self, order: Order) -> str | None:
        if order.model not in self.commands:
            return "its job has no command for it"
        has_gpus = all(gpu >= 0 and (self.gpus is None or gpu < len(self.gpus)) for gpu in order.gpus)
        if not has_gpus or not 0 < order.share <= WHOLE or not re.fullmatch("[A-Za-z0-9-]+", order.name):
            return "its order is invalid"
        return next((f"GPU {gpu} has failed its check" for gpu in order.gpus if gpu in self.checks.faulty), None)

    def require_checks(self, order: Order) -> bool:
        """Returns whether its GPUs have passed. One that is in use is not checked, which could disturb its servers."""
        used = {gpu for tenant in self.tenants.values() for gpu in tenant.order.gpus}
        ordered_at = self.had_room_at.setdefault(order.name, time.monotonic())
        return self.checks.require([gpu for gpu in order.gpus if gpu not in used], ordered_at)

    def has_room_for(self, order: Order) -> bool:
        """The node plans the same, but only the job knows for sure which processes are left."""
        return all(order.share + sum(tenant.order.share for tenant in self.tenants.values() if gpu in tenant.order.gpus)
                   <= WHOLE for gpu in order.gpus)

    # Starting

    def log_path(self, order: Order) -> str:
        return os.path.join(os.path.dirname(self.log.path), f"{order.name}.log")

    def start(self, order: Order, folder: str) -> None:
        gpus = name_gpus(self.gpus, order.gpus)
        strays = Strays(order.model, self.commands[order.model], folder, self.log)
        try:
            keeper = os.fork()
        except OSError as error:
            self.ended[order.name] = f"it cannot be started: {error.strerror}"
            return
        if keeper == 0:
            self.keep(order, gpus, strays, folder)
        self.tenants[order.name] = Tenant(order, keeper, strays)
        self.log.say(f"starting {order.model} on GPUs {gpus}")

    def keep(self, order: Order, gpus: str, strays: Strays, job_folder: str) -> NoReturn:
        """Runs in the keeper's process."""
        status = 1
        with contextlib.suppress(OSError):
            os.close(os.open(self.log_path(order), os.O_CREAT | os.O_WRONLY, 0o600))
        log = Log(self.log_path(order))
        try:
            adopt_orphans()
            restrict_to(gpus)
            share = order.share / WHOLE * self.gpu_settings.memory_fraction
            command = [word.replace("{gpuShare}", f"{share:g}") for word in self.commands[order.model]]
            self.site.speak_for(order.name)
            job = Job(self.site, Setup(is_aborted=False, exit_code=0), log)
            # The order to stop may have come before the keeper had its own handler.
            job.warnings = max(job.warnings, self.warnings)
            folder = tempfile.mkdtemp(dir=job_folder)
            try:
                status = job.run(strays.prepare(command), folder)
            finally:
                shutil.rmtree(folder, ignore_errors=True)
        except Refused as error:
            log.say(f"stopping: {error}")
        except Exception:
            log.say(traceback.format_exc())
        finally:
            os._exit(status)

    # Stopping

    def stop_all_but(self, names: set[str]) -> None:
        now = time.monotonic()
        for name, tenant in self.tenants.items():
            if name in names or tenant.ending is not None:
                continue
            if tenant.stop_ordered_at is None:
                tenant.stop_ordered_at = now
                tenant.strays.look_for_srun(tenant.keeper)
                send_signal(tenant.keeper, signal.SIGTERM)
            elif now - tenant.stop_ordered_at > STOP_SECONDS:
                send_signal(tenant.keeper, signal.SIGKILL)

    def collect_ended(self) -> bool:
        """Frees the GPUs of the servers of which no process is left. Returns whether there were any."""
        self.reap()
        ended = [tenant for tenant in self.tenants.values() if tenant.ending is not None]
        if not ended:
            return False
        keepers = {tenant.keeper for tenant in self.tenants.values() if tenant.ending is None}
        leftovers = descendants(os.getpid(), without=keepers | self.helpers)
        for pid in leftovers:
            send_signal(pid, signal.SIGKILL)
        if leftovers:
            return False
        gone = [tenant for tenant in ended if tenant.strays.stop(self.helpers, time.monotonic())]
        for tenant in gone:
            self.forget(tenant)
        return bool(gone)

    def reap(self) -> None:
        with contextlib.suppress(ChildProcessError):
            while (child := os.waitpid(-1, os.WNOHANG))[0]:
                self.helpers.discard(child[0])
                code = os.waitstatus_to_exitcode(child[1])
                for tenant in self.tenants.values():
                    if tenant.keeper == child[0] and tenant.ending is None:
                        tenant.ending = f"exit code {code}" if code >= 0 else f"signal {-code}"

    def forget(self, tenant: Tenant) -> None:
        order = tenant.order
        del self.tenants[order.name]
        self.ended[order.name] = tenant.ending or ""
        self.log.say(f"{order.model} has ended")
        # A day of swaps would leave thousands of logs.
        if tenant.ending == "exit code 0":
            with contextlib.suppress(OSError):
                os.unlink(self.log_path(order))
