"""A lab's workstation, a colleague's laptop and a facility, each with its own network, host name and home folder."""

import contextlib
import json
import os
import pathlib
import shutil
import ssl
import subprocess
import sys
from collections.abc import Iterator

import httpx

from testkit.clients.chat import bearer, chat_body
from testkit.inference.server_stand_in import StandIn
from testkit.processes import wait_for
from testkit.rigs import namespace
from testkit.rigs.harness import PROGRAM, ended

SECONDS = 60
WORKSTATION = "gpu1.lab.example"
PORT = 8101
OLLAMA_PORT = 11434
URL = f"https://{WORKSTATION}:{PORT}"
#: Gives a command its host name and its files in place of the machine's, such as /etc/hosts.
ENTER = """
import ctypes, json, os, socket, sys
socket.sethostname(sys.argv[1])
for target, source in json.loads(sys.argv[2]).items():
    assert ctypes.CDLL(None).mount(source.encode(), target.encode(), None, 4096, None) == 0, target  # MS_BIND
os.execvp(sys.argv[3], sys.argv[3:])
"""


def question(model: str, **fields: object) -> dict:
    return chat_body(model, max_tokens=4) | fields


class Machine:
    def __init__(self, host: namespace.Host, name: str, folder: pathlib.Path, hosts_file: pathlib.Path):
        self.host, self.name, self.home = host, name, folder / name
        self.home.mkdir()
        self.files = {"/etc/hosts": str(hosts_file)}
        self.environment = {**os.environ, "HOME": str(self.home)}
        self.log = folder / f"{name}.log"
        self.process: subprocess.Popen | None = None

    @property
    def shared(self) -> pathlib.Path:
        """The folder of `meshnode share`."""
        return self.home / ".local/state/meshnode"

    def prefix(self, **files: str) -> list[str]:
        return [
            "nsenter",
            f"--net=/run/netns/{self.host.name}",
            "unshare",
            "--uts",
            "--mount",
            sys.executable,
            "-S",
            "-c",
            ENTER,
            self.name,
            json.dumps(self.files | files),
        ]

    def execute(self, *command: object, stdin: str = "", **variables: str) -> subprocess.CompletedProcess:
        return ended(
            subprocess.run(
                [*self.prefix(), *map(str, command)],
                input=stdin,
                capture_output=True,
                text=True,
                timeout=SECONDS,
                cwd=self.home,
                env=self.environment | variables,
            )
        )

    def attempt(self, *arguments: object, stdin: str = "", **variables: str) -> subprocess.CompletedProcess:
        return self.execute(PROGRAM, *arguments, stdin=stdin, **variables)

    def run(self, *arguments: object, stdin: str = "", **variables: str) -> str:
        """The output of a `meshnode` command that must succeed."""
        result = self.attempt(*arguments, stdin=stdin, **variables)
        assert result.returncode == 0, result.stderr + result.stdout
        return result.stdout.strip()

    def start(self, *arguments: object, program: pathlib.Path = PROGRAM) -> str:
        """Starts a node, and returns what it has printed by the time that it is ready."""
        with self.log.open("wb") as output:
            self.process = subprocess.Popen(
                [*self.prefix(), program, *map(str, arguments)],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                cwd=self.home,
                env=self.environment,
            )
        last_line = "users add NAME" if arguments[0] == "share" else "listening"
        wait_for(
            "the node listens", lambda: self.process.poll() is not None or last_line in self.log.read_text(), SECONDS
        )
        assert self.process.poll() is None, self.log.read_text()
        return self.log.read_text()

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(SECONDS) == 0, self.log.read_text()

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def add_setting(self, text: str) -> None:
        """Adds a line to the shared node's file."""
        path = self.shared / "node.json5"
        path.write_text(path.read_text().replace("\n{\n", f"\n{{\n  {text},\n", 1))


class Lab(contextlib.ExitStack):
    def __init__(self, folder: pathlib.Path):
        super().__init__()
        self.folder, self.hosts_file = folder, folder / "hosts"
        _, hosts = self.enter_context(namespace.hosts(3))
        self.workstation, self.laptop, self.facility = machines = [
            Machine(host, name, folder, self.hosts_file) for host, name in zip(hosts, ["gpu1", "laptop", "login"])
        ]
        for machine in machines:
            self.callback(machine.kill)
        self.aliases = [WORKSTATION, "gpu1"]
        self.write_hosts()

    def write_hosts(self) -> None:
        self.hosts_file.write_text(f"127.0.0.1 localhost\n{self.workstation.host.address} {' '.join(self.aliases)}\n")

    def move_workstation(self) -> None:
        """Gives the workstation another address, as DHCP may. Its name follows."""
        host = self.workstation.host
        network, _, last = host.address.rpartition(".")
        namespace.run(*host.command("ip", "address", "flush", "dev", "eth0"))
        host.address = f"{network}.{int(last) + 8}"
        namespace.run(*host.command("ip", "address", "add", f"{host.address}/28", "dev", "eth0"))
        self.write_hosts()

    def replace_workstation(self) -> Machine:
        """Loses the workstation with its files. The next has another name, address and home."""
        old = self.workstation
        old.kill()
        shutil.rmtree(old.home)
        self.workstation = Machine(old.host, "gpu2", self.folder, self.hosts_file)
        self.callback(self.workstation.kill)
        self.aliases = ["gpu2"]
        self.move_workstation()
        return self.workstation

    def ask(
        self,
        path: str,
        token: str | None = None,
        name: str = WORKSTATION,
        root: pathlib.Path | None = None,
        method: str | None = None,
        **more: object,
    ) -> httpx.Response:
        """A request from the laptop, which trusts one file of roots: by default, the workstation's."""
        trusted = ssl.create_default_context(cafile=root or self.workstation.shared / "api-root.pem")
        trusted.verify_flags |= ssl.VERIFY_X509_STRICT
        headers = {"Host": f"{name}:{PORT}", **(bearer(token) if token else {}), **more.pop("headers", {})}
        with self.laptop.host.entered(), httpx.Client(verify=trusted, timeout=SECONDS) as client:
            return client.request(
                method or ("POST" if more else "GET"),
                f"https://{self.workstation.host.address}:{PORT}{path}",
                headers=headers,
                extensions={"sni_hostname": name},
                **more,
            )

    def await_answer(self, key: str, model: str, **more: object) -> httpx.Response:
        def answered() -> httpx.Response:
            answer = self.ask("/v1/chat/completions", key, json=question(model), **more)
            assert answer.status_code == 200, answer.text
            return answer

        return wait_for(f"an answer of {model}", answered, SECONDS)

    def models(self, key: str) -> list[str]:
        return sorted(model["id"] for model in self.ask("/v1/models", key).json()["data"])

    def start_facility(self, program: pathlib.Path = PROGRAM) -> None:
        """Starts another federation, whose site `hpc` has the simulated model `big`."""
        facility, ready = self.facility, self.folder / "big.ready"
        server = subprocess.Popen(
            [
                *facility.prefix(),
                PROGRAM,
                "emulate",
                "inference",
                "--port",
                "8000",
                "--ready-file",
                ready,
                "--model",
                "big",
                "--time-to-first-token-seconds",
                "0",
            ],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        self.callback(server.wait)
        self.callback(server.kill)
        wait_for("the facility's server", ready.exists, SECONDS)
        created = facility.execute(
            program,
            "federation",
            "create",
            "science",
            "--site",
            "hpc",
            "--listen-mesh",
            f"{facility.host.address}:8201",
            MESHNODE_PASSPHRASE="a passphrase of the tests",
        )
        assert created.returncode == 0, created.stderr
        facility.start("serve", "--config", "hpc/node.json5", program=program)

    def invitation(self, site: str = "physics") -> str:
        return self.facility.run("federation", "invite", site)

    def call_facility(self, method: str, path: str, body: object = None) -> httpx.Response:
        token = (self.facility.home / "hpc/operator.token").read_text().strip()
        with self.facility.host.entered():
            url = f"http://127.0.0.1:{PORT}{path}"
            return httpx.request(method, url, json=body, headers=bearer(token), timeout=SECONDS)

    def ask_at_facility(self, model: str) -> httpx.Response:
        return self.call_facility("POST", "/v1/chat/completions", question(model))


@contextlib.contextmanager
def stand_in_ollama(lab: Lab, *names: str) -> Iterator[StandIn]:
    """At Ollama's usual port of the workstation."""
    with lab.workstation.host.entered():
        server = StandIn("ollama", OLLAMA_PORT)
    server.cards = [{"id": f"{name}:latest"} for name in names]
    with contextlib.closing(server):
        yield server
