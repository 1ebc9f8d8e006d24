"""A facility that is set up as docs/globus.md says, and two more sites: `hub` has no model, `alt` has the same one."""

import contextlib
import json
import os
import pathlib
import re
import socket
import subprocess
from collections.abc import Iterator

import httpx
from certificates import Authority
from cloud import Cloud
from globus_emulation import CLIENT, SECRET, emulation
from harness import PROGRAM, ROOT, run
from joining import inference
from nodes import TOKENS, serving, tell, write_configuration
from processes import wait_for

AGENT = ROOT / ".build-globus"
MODEL = "llama-3.1"
SECONDS = 180
HEADERS = {"Authorization": f"Bearer {TOKENS['operator']}"}
# Short times and few workers, for two cores.
SMALLER = {"max_workers_per_node: 33": "max_workers_per_node: 2\n  heartbeat_period: 2\n  heartbeat_threshold: 20",
           "max_idletime: 7200": "max_idletime: 7200\n    strategy_period: 0.5",
           "idle_heartbeats_soft: 0": "idle_heartbeats_soft: 0\nheartbeat_period: 5"}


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


class Facility:
    def __init__(self, folder: pathlib.Path, stack: contextlib.ExitStack):
        self.folder, self.cluster = folder, folder / "cluster"
        self.cluster.mkdir()
        (self.cluster / "submitted").touch()
        self.globus = stack.enter_context(emulation(folder, endpoints=[]))
        self.cloud = Cloud(self.globus.url, stack.enter_context(broker(folder)), CLIENT)
        self.authority = Authority("tests", folder / "ca")
        self.apis: dict[str, str] = {}
        self.seeds: list[str] = []
        self.configuration = self._follow_the_guide()
        hub = stack.enter_context(self.node("hub"))
        self.seeds = [json.loads(hub.read_text())["listen"]["mesh"]]
        self.other_server = stack.enter_context(inference(folder, MODEL))

    def shell(self, commands: str) -> str:
        """Runs commands as a user of the login node, who is not root."""
        environment = {
            "HOME": str(self.folder), "USER": "nobody", "CLUSTER": str(self.cluster), "MESHNODE": str(PROGRAM),
            "PATH": f"{pathlib.Path(__file__).parent}/cluster:{AGENT}/bin:/usr/bin:/bin",
            "GLOBUS_SDK_SERVICE_URL_AUTH": self.cloud.url, "GLOBUS_SDK_ENVIRONMENT": "local"}
        with (self.folder / "shell.log").open("w+") as output:
            ended = subprocess.run(["unshare", "--map-user=65534", "--map-group=65534", "bash", "-ec", commands],
                                   env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output,
                                   timeout=SECONDS)
            output.seek(0)
            assert ended.returncode == 0, output.read()[-2000:]
            return output.read()

    def setup(self, scheduler: str) -> str:
        secret = self.folder / "globus.secret"
        secret.touch(0o600)
        secret.write_text(SECRET)
        result = run("globus", "setup", "--client-id", CLIENT, "--secret-file", secret, "--auth-url", self.cloud.url,
                     "--directory", self.folder / scheduler, "--scheduler", scheduler, "--model", MODEL,
                     "--account", "0123", "--queue", "gpu", "--environment", AGENT)
        assert result.returncode == 0, result
        return result.stdout

    def _follow_the_guide(self) -> dict:
        """Runs the commands that `globus setup` prints, and returns the configuration that it prints."""
        _, _, commands, _, lines, _ = self.setup("slurm").split("\n\n")
        template = self.folder / f"slurm/{MODEL}.yaml.j2"
        for old, new in SMALLER.items():
            assert old in template.read_text()
            template.write_text(template.read_text().replace(old, new))
        self.exports = "".join(re.findall(r".*export.*\n", commands))
        self.shell(commands)
        wait_for("both agents", lambda: sum(one.is_online for one in self.cloud.endpoints.values()) == 2, SECONDS)
        lines = re.sub(r'UUID of ([^"]+)', lambda found: self.cloud.id_of(found[1]), lines)
        lines = re.sub(r"(\w+): ", r'"\1": ', re.sub(r" // .*", "", lines))
        configuration = json.loads(re.sub(r",\s*}", "}", "{" + lines + "}"))
        services = dict.fromkeys(("auth", "groups", "compute"), self.cloud.url)
        configuration["authentication"]["globus"]["services"] = services
        configuration["globusCompute"].update(services=services, statusSeconds=5)
        configuration["models"][0]["start"]["sites"] = ["hub"]
        configuration["models"][0]["backend"]["status"]["intervalSeconds"] = 5
        return configuration

    @contextlib.contextmanager
    def node(self, site: str, **fields: object) -> Iterator[pathlib.Path]:
        path = write_configuration(self.folder, self.authority.issue(site, "n1"), "tests", site, "n1", self.seeds,
                                   health={"intervalSeconds": 0.5}, **fields)
        tell(path, [self.authority.admission(name) for name in ("hub", "gpu", "alt")])
        self.apis[site] = "http://" + json.loads(path.read_text())["listen"]["api"]
        with serving(path) as (process, log):
            wait_for(f"the node of {site}", lambda: "listening" in log.read_text(), SECONDS)
            try:
                yield path
            finally:
                process.terminate()
                process.wait(SECONDS)

    def get(self, view: str) -> httpx.Response:
        return httpx.get(f"{self.apis['hub']}/mesh/{view}", headers=HEADERS)

    def variant(self, site: str = "gpu") -> dict:
        """The model at a site, as `hub` knows it."""
        models = self.get("catalog").json()["models"]
        return next((one for model in models for one in model["sites"] if one["site"] == site), {})

    def await_state(self, state: str, site: str = "gpu") -> dict:
        return wait_for(f"{state} at {site}", lambda: (one := self.variant(site)).get("state") == state and one,
                        SECONDS)

    def request(self, site: str = "hub", headers: dict | None = None, **fields: object) -> dict:
        body = {"model": MODEL, "max_tokens": 8, "messages": [{"role": "user", "content": "Hello."}], **fields}
        return {"method": "POST", "url": f"{self.apis[site]}/v1/chat/completions", "json": body, "timeout": SECONDS,
                "headers": {**HEADERS, **(headers or {})}}

    def chat(self, site: str = "hub", headers: dict | None = None, **fields: object) -> httpx.Response:
        return httpx.request(**self.request(site, headers, **fields))

    def warm(self) -> None:
        wait_for("an answer of gpu", lambda: self.chat().headers.get("X-Mesh-Site") == "gpu", SECONDS)

    def submissions(self) -> int:
        return len((self.cluster / "submitted").read_text().splitlines())

    def jobs(self) -> list[str]:
        return [path.stem for path in self.cluster.glob("*.job")]

    def agent(self, command: str) -> None:
        self.shell(f"{self.exports} globus-compute-endpoint {command} {MODEL}")
