"""A real Slurm cluster on loopback: a controller, and three nodes with two pretended GPUs each. Needs root."""

import contextlib
import os
import pathlib
import signal
import socket
import stat
import subprocess
import tempfile
from collections.abc import Iterator

from testkit.processes import descendants, free_port, wait_for

NODES = ["gpu01", "gpu02", "gpu03"]
SECONDS = 90
#: The tests hide the machine's scheduler from `PATH`.
PATH = "/usr/bin:/bin:/usr/sbin:/sbin"

CONFIGURATION = """
ClusterName=test
SlurmctldHost={host}(127.0.0.1)
SlurmctldPort={port}
SlurmUser=root
AuthType=auth/munge
AuthInfo=socket={folder}/munge.socket
StateSaveLocation={folder}/state
SlurmdSpoolDir={folder}/%n
SlurmctldPidFile={folder}/slurmctld.pid
SlurmdPidFile={folder}/%n.pid
# No cgroups: a job is a process group.
ProctrackType=proctrack/pgid
TaskPlugin=task/none
MpiDefault=none
MailProg=/bin/true
SelectType=select/cons_tres
SelectTypeParameters=CR_Core
GresTypes=gpu
Licenses=only:1
# The nodes claim more cores than the machine has.
SlurmdParameters=config_overrides
SchedulerType=sched/backfill
SchedulerParameters=bf_interval=2,sched_interval=2,batch_sched_delay=0
PreemptType=preempt/partition_prio
PreemptMode=REQUEUE
ReturnToService=2
# The tests count the jobs that have ended.
MinJobAge=3600
{nodes}
PartitionName=gpu Nodes=ALL Default=YES MaxTime=24:00:00 PriorityTier=1
PartitionName=urgent Nodes=ALL MaxTime=24:00:00 PriorityTier=2 PreemptMode=OFF
"""


class Slurm(contextlib.ExitStack):
    name = "slurm"
    #: The options of a job with two GPUs.
    gpu_options = ("--gpus=2",)

    def __init__(self, gpus_per_node: int = 2):
        super().__init__()
        self.gpus_per_node = gpus_per_node
        self.folder = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory(prefix="slurm-")))
        self.folder.chmod(0o755)
        self.daemons: dict[str, subprocess.Popen] = {}
        self.callback(lambda: [self.kill(name) for name in reversed(list(self.daemons))])
        #: What a program needs to use the cluster.
        self.environment = {"SLURM_CONF": str(self.folder / "slurm.conf"), "PATH": PATH}
        self.login_environment = self.environment
        try:
            self.configure()
            self.start("munged", "munged", "--foreground", "--force", f"--socket={self.folder}/munge.socket",
                       f"--key-file={self.folder}/munge.key", f"--pid-file={self.folder}/munged.pid",
                       f"--seed-file={self.folder}/munge.seed")
            wait_for("munged", (self.folder / "munge.socket").exists, SECONDS)
            self.start_controller()
            for node in NODES:
                self.start_node(node)
            self.await_idle()
        except BaseException:
            self.close()
            raise

    def configure(self) -> None:
        # Slurm resolves no name, not even a number, unless the machine has an address other than 127.0.0.1.
        subprocess.run(["ip", "address", "replace", "127.0.0.2/8", "dev", "lo"], env={"PATH": PATH}, check=True)
        nodes = "\n".join(
            f"NodeName={node} NodeAddr=127.0.0.1 Port={free_port()} CPUs=4 RealMemory=2000 "
            f"Gres=gpu:{self.gpus_per_node}"
            for node in NODES)
        (self.folder / "slurm.conf").write_text(CONFIGURATION.format(
            host=socket.gethostname().partition(".")[0], port=free_port(), folder=self.folder, nodes=nodes))
        for index in range(self.gpus_per_node):
            os.mknod(self.folder / f"gpu{index}", stat.S_IFCHR | 0o666, os.makedev(1, 3 + 2 * index))
        (self.folder / "gres.conf").write_text(f"Name=gpu File={self.folder}/gpu[0-{self.gpus_per_node - 1}]\n")
        (self.folder / "munge.key").touch(0o600)
        (self.folder / "munge.key").write_bytes(os.urandom(128))
        for name in ["state", *NODES]:
            (self.folder / name).mkdir()

    def start(self, name: str, *command: str) -> None:
        with (self.folder / f"{name}.log").open("ab") as log:
            self.daemons[name] = subprocess.Popen(
                command, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)

    def start_controller(self) -> None:
        self.start("controller", "slurmctld", "-D")

    def stop_controller(self) -> None:
        controller = self.daemons.pop("controller")
        controller.terminate()
        controller.wait(SECONDS)

    def start_node(self, node: str) -> None:
        self.start(node, "slurmd", "-D", "-N", node)

    def kill(self, name: str) -> None:
        daemon = self.daemons.pop(name)
        for pid in descendants(daemon.pid) | {daemon.pid}:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        daemon.wait()

    def await_idle(self) -> None:
        wait_for("all nodes are idle",
                 lambda: self.run("sinfo", "-h", "-p", "gpu", "-t", "idle", "-o", "%D") == "3", SECONDS)

    def run(self, *command: str, **more: object) -> str:
        result = subprocess.run(command, env={**os.environ, **self.environment}, capture_output=True, text=True,
                                cwd="/", timeout=SECONDS, **more)
        assert result.returncode == 0, result.stderr
        return result.stdout.strip()

    def submit(self, *options: str, **more: object) -> str:
        """Submits a job that the node does not own."""
        return self.run("sbatch", "--parsable", "--output=/dev/null", *options, "--wrap", "sleep 3600", **more)

    def queue(self, states: str = "pending,running,suspended,completing") -> dict[str, str]:
        """The state of each job, by its id."""
        return dict(line.split() for line in self.run("squeue", "-h", "-t", states, "-o", "%i %T").splitlines())

    def script(self, job: str) -> str:
        return self.run("scontrol", "write", "batch_script", job, "-") + "\n"

    def processes(self, job: str) -> set[int]:
        """The processes that a job's script has started."""
        found = set()
        for entry in pathlib.Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                variables = (entry / "environ").read_bytes().split(b"\0")
                if {f"SLURM_JOB_ID={job}".encode(), f"SLURM_CONF={self.folder}/slurm.conf".encode()} <= set(variables):
                    found.add(int(entry.name))
        return found

    def clear(self) -> None:
        for job in self.queue():
            for pid in self.processes(job):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            self.run("scancel", job)
        wait_for("the queue is empty", lambda: not self.queue(), SECONDS)

    # What test_bad_days.py does to either scheduler.

    def hold(self, job: str) -> None:
        self.run("scontrol", "hold", job)

    def release(self, job: str) -> None:
        self.run("scontrol", "release", job)

    def suspend(self, job: str) -> None:
        self.run("scontrol", "suspend", job)

    def resume(self, job: str) -> None:
        self.run("scontrol", "resume", job)

    def duration(self, job: str, field: str) -> int:
        clock = self.run("scontrol", "show", "job", job).partition(f"{field}=")[2].split()[0]
        hours, minutes, seconds = map(int, clock.split(":"))
        return (hours * 60 + minutes) * 60 + seconds

    def used_seconds(self, job: str) -> int:
        return self.duration(job, "RunTime")

    def walltime_seconds(self, job: str) -> int:
        return self.duration(job, "TimeLimit")

    @contextlib.contextmanager
    def stopped_queue(self) -> Iterator[None]:
        self.run("scontrol", "update", "PartitionName=gpu", "State=DOWN")
        try:
            yield
        finally:
            self.run("scontrol", "update", "PartitionName=gpu", "State=UP")

    @contextlib.contextmanager
    def maintenance(self, begins_in_seconds: int) -> Iterator[None]:
        self.run("scontrol", "create", "reservation", "ReservationName=work", f"StartTime=now+{begins_in_seconds}",
                 "Duration=120", "Nodes=ALL", "Users=nobody", "Flags=MAINT")
        try:
            yield
        finally:
            self.run("scontrol", "delete", "ReservationName=work")

    @contextlib.contextmanager
    def limit_of_one_job(self) -> Iterator[list[str]]:
        """Yields the options of the jobs that it applies to. A limit for each user would need an accounting daemon."""
        yield ["--licenses=only"]

    #: Commands of `sh` after which the scheduler's own list nothing, print an error, and exit with 0.
    broken_client = 'folder=$(mktemp -d); echo "echo 31004" >$folder/id; chmod +x $folder/id; PATH=$folder:$PATH'
    broken_client_error = "Invalid user: 31004"
