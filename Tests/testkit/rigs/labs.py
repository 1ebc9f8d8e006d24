"""Three labs on one network. Each runs `meshnode share` before a stand-in for Ollama, with a model of its own."""

import contextlib
import json
import pathlib
import shutil
import signal
import ssl
import subprocess

import httpx

from testkit.clients.chat import bearer
from testkit.inference.server_stand_in import StandIn
from testkit.processes import wait_for
from testkit.rigs import namespace
from testkit.rigs.harness import PROGRAM
from testkit.rigs.lab import OLLAMA_PORT, PORT, SECONDS, Machine, question
from testkit.rigs.sites import COMPILER

MESH_PORT = 8201


class SharingLab(Machine):
    def __init__(self, host: namespace.Host, name: str, folder: pathlib.Path, hosts_file: pathlib.Path):
        super().__init__(host, name, folder, hosts_file)
        self.program = PROGRAM
        self.model = f"model-{name}:latest"
        #: What a colleague's script has from the first day on.
        self.first_root = folder / f"{name}.pem"
        self.key = ""
        with host.entered():
            self.ollama = StandIn("ollama", OLLAMA_PORT)
        self.ollama.cards = [{"id": self.model}]

    @property
    def settings(self) -> pathlib.Path:
        return self.shared / "node.json5"

    def attempt(self, *arguments: object, stdin: str = "", **variables: str) -> subprocess.CompletedProcess:
        return self.execute(self.program, *arguments, stdin=stdin, **variables)

    def interrupt(self, call: str, count: int, *arguments: object, stdin: str = "") -> bool:
        """Kills a command when it calls a function for the `count`th time. Returns false if it ends before."""
        library = self.home.parent / "sudden_end.so"
        if not library.exists():
            source = pathlib.Path(__file__).with_name("sudden_end.c")
            subprocess.run([COMPILER, "-shared", "-fPIC", source, "-o", library], check=True)
        variables = [f"LD_PRELOAD={library}", f"KILL_AT={call}", f"KILL_AT_COUNT={count}"]
        command = [*self.prefix(), "env", *variables, *map(str, [self.program, *arguments])]
        done = subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=SECONDS, cwd=self.home, env=self.environment
        )
        assert done.returncode in (0, -signal.SIGKILL), done.stderr
        return done.returncode != 0

    def share(self) -> None:
        self.start("share", program=self.program)
        if not self.key:
            shutil.copy(self.shared / "api-root.pem", self.first_root)
            self.key = self.run("users", "add", "alice", "--key")
        self.await_offer(self)

    def restart(self) -> None:
        self.stop()
        self.share()

    def join(self, host: "SharingLab", *options: object, site: str | None = None) -> str:
        invitation = host.run("federation", "invite", site or self.name)
        return self.run("federation", "join", "-", *options, stdin=invitation)

    def request(self, path: str, key: str | None = None, **body: object) -> httpx.Response:
        """As a colleague's script, with the name and the root of the first day."""
        trusted = ssl.create_default_context(cafile=self.first_root)
        with self.host.entered(), httpx.Client(verify=trusted, timeout=SECONDS) as client:
            return client.request(
                "POST" if body else "GET",
                f"https://{self.host.address}:{PORT}{path}",
                headers={"Host": f"{self.name}:{PORT}", **bearer(key or self.key)},
                extensions={"sni_hostname": self.name},
                **body,
            )

    def ask(self, model: str | None = None, key: str | None = None) -> httpx.Response:
        return self.request("/v1/chat/completions", key, json=question(model or self.model))

    def read(self, path: str) -> dict:
        """As the operator."""
        return self.request(path, (self.shared / "operator.token").read_text().strip()).raise_for_status().json()

    @property
    def federation(self) -> str:
        return self.read("/mesh/topology")["federation"]

    def findings(self) -> list[str]:
        return [finding["what"] for finding in json.loads(self.run("status", "--json"))["findings"]]

    def offers(self, states: tuple[str, ...] = ("running", "stopped")) -> set[str]:
        return {
            model["id"]
            for model in self.read("/mesh/catalog")["models"]
            if any(place["state"] in states for place in model["sites"])
        }

    def await_offer(self, other: "SharingLab") -> None:
        wait_for(f"{self.name} is offered {other.model}", lambda: other.model in self.offers(), SECONDS)

    def use_model_of(self, other: "SharingLab") -> None:
        self.await_offer(other)
        answer = self.ask(other.model)
        assert answer.status_code == 200, answer.text


class Labs(contextlib.ExitStack):
    def __init__(self, folder: pathlib.Path):
        super().__init__()
        hosts_file = folder / "hosts"
        hosts_file.write_text("127.0.0.1 localhost\n")
        _, hosts = self.enter_context(namespace.hosts(3))
        self.all = [SharingLab(host, name, folder, hosts_file) for host, name in zip(hosts, ["ada", "bohr", "curie"])]
        for lab in self.all:
            self.callback(lab.ollama.close)
            self.callback(lab.kill)
