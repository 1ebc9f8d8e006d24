"""A facility set up as docs/serve/globus.md says, and two more sites: `hub` has no model, `alt` has the same one."""

import contextlib
import ctypes
import json
import os
import pathlib
import pwd
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator

import httpx
from cloud import Cloud

from testkit.certificates import Authority
from testkit.clients.chat import chat_body
from testkit.isolation import check, libc
from testkit.processes import wait_for
from testkit.real.slurm import PATH, Slurm
from testkit.rigs.harness import ROOT, run
from testkit.rigs.job_sites import SERVER, Node
from testkit.rigs.joining import inference
from testkit.rigs.nodes import TOKENS, tell, write_configuration
from testkit.stand_ins.globus_emulation import CLIENT, SECRET, emulation

AGENT = ROOT / ".build-globus"
MODEL = "llama-3.1"
SECONDS = 180
HEADERS = {"Authorization": f"Bearer {TOKENS['operator']}"}
#: The facility's account. An agent that runs as root serves many users, and needs a subscription.
USER = pwd.getpwnam("nobody")
SERVER_OPTIONS = """--enable-auto-tool-choice --tool-call-parser llama3_json --hf-overrides '{"a":{"b":"{{ $c }}"}}'"""
MS_BIND_TREE = 0x1000 | 0x4000
# Short times and few workers, for two cores.
SMALLER = {
    "task": {"max_workers_per_node: 33": "max_workers_per_node: 2\n  heartbeat_period: 2\n  heartbeat_threshold: 20",
             "parallelism: 0.3": "parallelism: 0.02",
             "idle_heartbeats_soft: 0": "idle_heartbeats_soft: 0\nheartbeat_period: 5"},
    "job": {"max_workers_per_node: 4": "max_workers_per_node: 2",
            "idle_heartbeats_soft: 0": "idle_heartbeats_soft: 0\nheartbeat_period: 5"}}
# A stand-in for `vllm serve WEIGHTS --served-model-name NAME --uds SOCKET ...`, steered by files in the home directory.
VLLM = f"""#!/bin/sh
printf '%s\\n' "$@" >"$HOME/arguments"
echo $$ >"$HOME/server.pid"
exec python3 {SERVER[1]} "$6" --name "$4" --crash-if "$HOME/crash" --load-seconds "$(cat "$HOME/load-seconds")"
"""


def open_to_all(*paths: pathlib.Path) -> None:
    """Lets every user reach these paths, in this process's own namespace of mounts. Closed directories above them,
    such as root's home, then show nothing else."""
    closed = {path: [one for one in path.parents if not one.stat().st_mode & 0o001] for path in paths}
    descriptors = {path: os.open(path, os.O_PATH) for path in paths if closed[path]}
    for top in {closed[path][-1] for path in descriptors}:
        check(libc.mount(b"tmpfs", bytes(top), b"tmpfs", ctypes.c_ulong(0), b"mode=755"))
    for path, descriptor in descriptors.items():
        path.mkdir(parents=True, exist_ok=True)
        check(libc.mount(b"/proc/self/fd/%d" % descriptor, bytes(path), None, ctypes.c_ulong(MS_BIND_TREE), None))


@contextlib.contextmanager
def broker(folder: pathlib.Path) -> Iterator[str]:
    environment = {**os.environ, "HOME": str(folder), "RABBITMQ_NODENAME": "tests@localhost",
                   "RABBITMQ_NODE_IP_ADDRESS": "127.0.0.1", "RABBITMQ_MNESIA_BASE": str(folder / "broker"),
                   "RABBITMQ_LOG_BASE": str(folder), "RABBITMQ_ENABLED_PLUGINS_FILE": str(folder / "plugins")}
    process = subprocess.Popen(["/usr/lib/rabbitmq/bin/rabbitmq-server"], env=environment, stdout=subprocess.DEVNULL)

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", 5672)) == 0

    try:
        wait_for("RabbitMQ", listens, SECONDS)
        yield "amqp://guest:guest@127.0.0.1:5672/%2F"
    finally:
        process.terminate()
        process.wait(SECONDS)


class Facility(contextlib.ExitStack):
    def __init__(self, style: str, changes: dict[str, str] | None = None, is_bare: bool = False):
        """`changes` are made to the template of the model's endpoint. A bare facility has no endpoint yet."""
        super().__init__()
        self.style, self.endpoint = style, MODEL if style == "task" else "meshnode-jobs"
        self.folder = pathlib.Path(
            self.enter_context(tempfile.TemporaryDirectory(prefix="facility-", ignore_cleanup_errors=True)))
        self.home = self.folder / "home"
        self.nodes: dict[str, Node] = {}
        try:
            self._install()
            self.slurm = self.enter_context(Slurm())
            self.globus = self.enter_context(emulation(self.folder, endpoints=[]))
            self.cloud = Cloud(self.globus.url, self.enter_context(broker(self.folder)), CLIENT)
            self.callback(self.cloud.close)
            self.authority = Authority("tests", self.folder / "ca")
            self.configuration = {} if is_bare else self._follow_the_guide({**SMALLER[style], **(changes or {})})
            self.hub = self.enter_context(self.node("hub"))
            self.other_server = self.enter_context(inference(self.folder, MODEL))
        except BaseException:
            self.close()
            raise

    def _install(self) -> None:
        open_to_all(ROOT, *{(one / "bin/python").resolve().parents[1] for one in (AGENT, pathlib.Path(sys.prefix))})
        self.folder.chmod(0o755)
        programs = self.home / "environment/bin"
        programs.mkdir(parents=True)
        (programs / "activate").write_text(f"PATH={programs}:{AGENT}/bin:$PATH\n")
        (programs / "vllm").touch(0o755)
        (programs / "vllm").write_text(VLLM)
        (self.home / "load-seconds").write_text("0")

    def shell(self, commands: str) -> str:
        """Runs commands as the facility's account on the login node."""
        environment = {
            **self.slurm.environment, "HOME": str(self.home), "USER": USER.pw_name, "PATH": f"{AGENT}/bin:{PATH}",
            "GLOBUS_SDK_SERVICE_URL_AUTH": self.cloud.url, "GLOBUS_SDK_ENVIRONMENT": "local"}
        with (self.folder / "shell.log").open("w+") as output:
            ended = subprocess.run(["bash", "-ec", commands], env=environment, cwd=self.home, user=USER.pw_uid,
                                   group=USER.pw_gid, extra_groups=[], stdin=subprocess.DEVNULL, stdout=output,
                                   stderr=output, timeout=SECONDS)
            output.seek(0)
            assert ended.returncode == 0, output.read()[-2000:]
            return output.read()

    def setup(self, scheduler: str) -> str:
        return self.run_setup(
            "--directory", self.home / scheduler, "--scheduler", scheduler, "--model", MODEL, "--server-options",
            SERVER_OPTIONS, "--account", "0123", "--queue", "gpu", "--gpus", "1", "--environment",
            self.home / "environment")

    def run_setup(self, *options: object) -> str:
        secret = self.folder / "globus.secret"
        secret.touch(0o600)
        secret.write_text(SECRET)
        result = run("globus", "setup", "--client-id", CLIENT, "--secret-file", secret, "--auth-url", self.cloud.url,
                     "--style", self.style, *options)
        assert result.returncode == 0, result
        # Here, the node's user is not the one on the login node.
        shutil.copy(secret, self.home)
        subprocess.run(["chown", "-R", f"{USER.pw_uid}:{USER.pw_gid}", self.home], check=True)
        return result.stdout

    def start_endpoints(self, commands: str) -> str:
        """Runs the commands that `globus setup` has printed."""
        commands = commands.replace(f"{self.folder}/globus.secret", "~/globus.secret")
        self.exports = "".join(re.findall(r".*export.*\n", commands))
        self.callback(subprocess.run,
                      ["pkill", "-KILL", "--ns", str(os.getpid()), "--nslist", "net", "-U", USER.pw_name])
        output = self.shell(commands)
        wait_for("the agents", lambda: sum(one.is_online for one in self.cloud.endpoints.values())
                 == commands.count(" start "), SECONDS)
        return output

    def _follow_the_guide(self, changes: dict[str, str]) -> dict:
        """Runs the commands that `globus setup` prints, and returns the configuration that it prints."""
        _, _, commands, _, lines, _ = self.setup("slurm").split("\n\n")
        template = self.home / f"slurm/{self.endpoint}.yaml.j2"
        for old, new in changes.items():
            assert old in template.read_text(), old
            template.write_text(template.read_text().replace(old, new))
        self.start_endpoints(commands)
        lines = re.sub(r'UUID of ([^"]+)', lambda found: self.cloud.id_of(found[1]), lines)
        lines = re.sub(r"(\w+): ", r'"\1": ', re.sub(r" // .*", "", lines))
        configuration = json.loads(re.sub(r",\s*}", "}", "{" + lines + "}"))
        configuration["globusCompute"].update(statusSeconds=5)
        configuration["models"][0]["start"]["sites"] = ["hub"]
        configuration["models"][0]["backend"].get("status", {})["intervalSeconds"] = 5
        return configuration

    @contextlib.contextmanager
    def node(self, site: str, **fields: object) -> Iterator[Node]:
        seeds = [self.hub.settings["listen"]["mesh"]] if self.nodes else []
        path = write_configuration(self.folder, self.authority.issue(site, "n1"), "tests", site, "n1", seeds,
                                   health={"intervalSeconds": 0.5}, **fields)
        tell(path, [self.authority.admission(name) for name in ("hub", "gpu", "alt")])
        node = self.nodes[site] = Node(path, None)
        with node.client, node.running:
            node.start()
            try:
                yield node
            finally:
                node.process.terminate()
                node.process.wait(SECONDS)
                # pytest shows this for a test that has failed.
                print(f"--- {site}\n{node.log[-8000:]}")

    def get(self, view: str) -> httpx.Response:
        return httpx.get(f"{self.hub.api}/mesh/{view}", headers=HEADERS)

    def variant(self, site: str = "gpu") -> dict:
        """The model at a site, as `hub` knows it."""
        models = self.get("catalog").json()["models"]
        return next((one for model in models for one in model["sites"] if one["site"] == site), {})

    def await_state(self, state: str, site: str = "gpu") -> dict:
        return wait_for(f"{state} at {site}", lambda: (one := self.variant(site)).get("state") == state and one,
                        SECONDS)

    def request(self, site: str = "hub", headers: dict | None = None, **fields: object) -> dict:
        body = chat_body(MODEL, max_tokens=8) | fields
        return {"method": "POST", "url": f"{self.nodes[site].api}/v1/chat/completions", "json": body,
                "timeout": SECONDS, "headers": {**HEADERS, **(headers or {})}}

    def chat(self, site: str = "hub", headers: dict | None = None, **fields: object) -> httpx.Response:
        return httpx.request(**self.request(site, headers, **fields))

    def warm(self) -> None:
        wait_for("an answer of gpu", lambda: self.chat().headers.get("X-Mesh-Site") == "gpu", SECONDS)

    def submissions(self) -> int:
        """The number of jobs that Slurm has taken from the facility's account."""
        return len(self.jobs("all"))

    def jobs(self, states: str = "pending,running") -> list[str]:
        return self.slurm.run("squeue", "-h", "-u", USER.pw_name, "-t", states, "-o", "%i").split()

    @contextlib.contextmanager
    def full_cluster(self, minutes: int) -> Iterator[None]:
        """Other users' jobs take every node."""
        job = self.slurm.submit("--exclusive", "--nodes=3", f"--time={minutes}")
        wait_for("the cluster is full", lambda: self.slurm.queue()[job] == "RUNNING", SECONDS)
        try:
            yield
        finally:
            self.slurm.run("scancel", job)

    def secret_holders(self, job: str) -> list[int]:
        """The processes of a job that have the site's secret in their environment."""
        processes = self.slurm.processes(job)
        assert processes
        found = []
        for pid in processes:
            with contextlib.suppress(OSError):
                if SECRET.encode() in pathlib.Path(f"/proc/{pid}/environ").read_bytes():
                    found.append(pid)
        return found

    def signal_agent(self, number: int) -> None:
        """Signals the model's endpoint and its user endpoint."""
        subprocess.run(["pkill", f"-{number:d}", "-f", f"^Globus Compute.*{self.cloud.id_of(self.endpoint)}"],
                       check=True)

    def restart_killed_agent(self) -> None:
        (self.home / f".globus_compute/{self.endpoint}/daemon.pid").unlink()
        self.shell(f"{self.exports} globus-compute-endpoint start --detach {self.endpoint}")


def described(answer: httpx.Response) -> str:
    said = answer.headers["X-Mesh-Site"] if answer.is_success else answer.json()["error"]["message"]
    return f"{answer.status_code} after {answer.elapsed.total_seconds():.1f} s: {said}"
