"""A real OpenPBS cluster: a server, a scheduler and one host with six pretended GPUs, all on this machine.

It needs root, and namespaces of its own for mounts, processes and the network: scripts/check-pbs makes them. PBS's
scripts look for PostgreSQL by its name, and may kill it.
"""

import contextlib
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator

from testkit.processes import wait_for

SECONDS = 120
HOST, ADDRESS = "login", "10.99.0.1"
HOME = pathlib.Path("/var/spool/pbs")


class PBS(contextlib.ExitStack):
    name = "pbs"
    #: The options of a job with two GPUs.
    gpu_options = ("-l", "select=1:ngpus=2")

    def __init__(self, built: pathlib.Path):
        super().__init__()
        self.folder = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory(prefix="pbs-")))
        self.folder.chmod(0o755)
        self.programs = self.folder / "pbs"
        #: What a program needs to use the cluster. Like a service, it does not have PBS's commands in its `PATH`.
        self.environment = {"PATH": "/usr/bin:/bin:/usr/sbin:/sbin"}
        self.login_environment = {"PATH": f"{self.programs}/bin:{self.environment['PATH']}"}
        try:
            shutil.copytree(built, self.programs, symlinks=True)
            self.isolate()
            self.start()
        except BaseException:
            self.close()
            raise

    def isolate(self) -> None:
        assert os.getppid() == 1, "the machine's processes are in sight: run scripts/check-pbs"
        for name in ("etc", "work"):
            (self.folder / name).mkdir()
        layers = f"lowerdir=/etc,upperdir={self.folder}/etc,workdir={self.folder}/work"
        self.mount("overlay", layers, "/etc")
        for private in ("/var/spool", "/run", "/dev/shm", "/var/tmp"):
            self.mount("tmpfs", "mode=755", private)
        # A job gets the home directory of its user's account.
        accounts = pathlib.Path("/etc/passwd")
        accounts.write_text(accounts.read_text().replace(":/root:", f":{pathlib.Path.home()}:"))
        # PBS does not work with a name that stands for 127.0.0.1.
        self.run("ip", "address", "replace", f"{ADDRESS}/32", "dev", "lo")
        socket.sethostname(HOST)
        pathlib.Path("/etc/hosts").write_text(f"127.0.0.1 localhost\n{ADDRESS} {HOST}\n")
        pathlib.Path("/etc/ld.so.conf.d/pbs.conf").write_text(f"{self.programs}/lib\n")
        self.run("ldconfig", "-X")
        self.run("install", "-d", "-o", "postgres", "/run/postgresql")
        (self.programs / "sbin/pbs_iff").chmod(0o4755)
        daemons = "".join(f"PBS_START_{daemon}=1\n" for daemon in ("SERVER", "SCHED", "COMM", "MOM"))
        pathlib.Path("/etc/pbs.conf").write_text(
            f"PBS_EXEC={self.programs}\nPBS_HOME={HOME}\nPBS_SERVER={HOST}\n{daemons}")

    def mount(self, kind: str, options: str, place: str) -> None:
        """The mount ends with this cluster, because the next one starts in the same namespace."""
        self.run("mount", "-t", kind, "-o", options, kind, place)
        self.callback(self.run, "umount", "--lazy", place)

    def start(self) -> None:
        self.callback(self.kill_daemons)
        self.run_detached("bash", f"{self.programs}/libexec/pbs_habitat")
        wait_for("the first server has ended", lambda: not self.succeeds("pgrep", "-x", "pbs_server.bin"), SECONDS)
        scheduling = HOME / "sched_priv/sched_config"
        scheduling.write_text(scheduling.read_text().replace('\nresources: "', '\nresources: "ngpus, '))
        (HOME / "mom_priv/config").write_text(f"$clienthost {HOST}\n$usecp *:/ /\n")
        for daemon in ("pbs_comm", "pbs_sched", "pbs_server", "pbs_mom"):
            self.run_detached(daemon)
        wait_for("the server answers", lambda: self.succeeds("qstat", "-B"), SECONDS)
        self.configure("create resource ngpus type=long, flag=nh")
        self.configure("set server job_history_enable=true, scheduler_iteration=5, flatuid=true, acl_roots=root")
        if not self.succeeds("pbsnodes", HOST):
            self.configure(f"create node {HOST}")
        self.configure(f"set node {HOST} resources_available.ncpus=16, resources_available.ngpus=6")
        wait_for("the host is free", lambda: "state = free" in self.run("pbsnodes", "-a"), SECONDS)

    def kill_daemons(self) -> None:
        self.succeeds("pkill", "-KILL", "^(pbs_|postgres)")

    def call(self, *command: str, **more: object) -> subprocess.CompletedProcess:
        path = f"{self.programs}/bin:{self.programs}/sbin:{self.environment['PATH']}"
        return subprocess.run(command, env={"PATH": path}, cwd="/", timeout=SECONDS, text=True,
                              stdin=subprocess.DEVNULL, **more)

    def run(self, *command: str) -> str:
        result = self.call(*command, capture_output=True)
        assert result.returncode == 0, result.stderr
        return result.stdout.strip()

    def succeeds(self, *command: str) -> bool:
        return self.call(*command, capture_output=True).returncode == 0

    def run_detached(self, *command: str) -> None:
        """A daemon would keep a pipe open."""
        log = self.folder / "daemons.log"
        with log.open("a") as file:
            assert self.call(*command, stdout=file, stderr=file).returncode == 0, log.read_text()

    def configure(self, order: str) -> None:
        self.run("qmgr", "-c", order)

    def attribute(self, job: str, name: str) -> str:
        found = re.search(rf"^ +{re.escape(name)} = (.*)$", self.run("qstat", "-x", "-f", "-w", job), re.MULTILINE)
        return found[1] if found else ""

    def queue(self) -> list[str]:
        return self.run("qselect").split()

    def clear(self) -> None:
        for job in self.queue():
            with contextlib.suppress(ValueError, ProcessLookupError):
                os.killpg(int(self.attribute(job, "session_id")), signal.SIGKILL)
            self.succeeds("qdel", "-W", "force", job)
        wait_for("the queue is empty", lambda: not self.queue(), SECONDS)

    # What test_bad_days.py does to either scheduler.

    def hold(self, job: str) -> None:
        self.run("qhold", job)

    def release(self, job: str) -> None:
        self.run("qrls", job)

    def suspend(self, job: str) -> None:
        self.run("qsig", "-s", "suspend", job)

    def resume(self, job: str) -> None:
        self.run("qsig", "-s", "resume", job)

    def used_seconds(self, job: str) -> int:
        hours, minutes, seconds = map(int, (self.attribute(job, "resources_used.walltime") or "0:0:0").split(":"))
        return (hours * 60 + minutes) * 60 + seconds

    def walltime_seconds(self, job: str) -> int:
        hours, minutes, seconds = map(int, self.attribute(job, "Resource_List.walltime").split(":"))
        return (hours * 60 + minutes) * 60 + seconds

    @contextlib.contextmanager
    def stopped_queue(self) -> Iterator[None]:
        self.run("qstop", "workq")
        try:
            yield
        finally:
            self.run("qstart", "workq")

    @contextlib.contextmanager
    def maintenance(self, begins_in_seconds: int) -> Iterator[None]:
        begins = self.run("date", "-d", f"+{begins_in_seconds} seconds", "+%m%d%H%M.%S")
        reservation = self.run("pbs_rsub", "-R", begins, "-D", "7200", "-l", "select=1:ncpus=16").split()[0]
        try:
            wait_for("it is confirmed", lambda: " CO " in self.run("pbs_rstat", reservation), SECONDS)
            yield
        finally:
            self.run("pbs_rdel", reservation)

    @contextlib.contextmanager
    def limit_of_one_job(self) -> Iterator[list[str]]:
        """Yields the options of the jobs that it applies to."""
        self.configure('set queue workq max_queued="[u:PBS_GENERIC=1]"')
        try:
            yield []
        finally:
            self.configure("unset queue workq max_queued")

    #: Commands of `sh` after which the scheduler's own list nothing, print an error, and exit with 0.
    broken_client = "export PBS_EXEC=$(sed -n 's/^PBS_EXEC=//p' /etc/pbs.conf) PBS_CONF_FILE=/nowhere"
    broken_client_error = "cannot connect to server"
