"""Sites that are founded and joined by the real commands, each with a clock of its own."""

import json
import os
import pathlib
import shutil
import struct
import subprocess
import time

import httpx

from testkit.clients.chat import CHAT, chat_body
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import PROGRAM, run

COMPILER = shutil.which("cc") or shutil.which("clang")
SECONDS = 60
DAY = 86_400


class Clock:
    """The calendar's clock of the programs that run in `environment`."""

    def __init__(self, folder: pathlib.Path, ahead_seconds: int = 0, name: str = "clock"):
        library, self.file = folder / "clock.so", folder / f"{name}.shift"
        if not library.exists():
            source = pathlib.Path(__file__).with_name("clock.c")
            subprocess.run([COMPILER, "-O1", "-shared", "-fPIC", source, "-o", library], check=True)
        self.file.touch()
        self.set(ahead_seconds)
        self.environment = {"LD_PRELOAD": str(library), "CLOCK_SHIFT": str(self.file)}

    def set(self, ahead_seconds: int) -> None:
        with self.file.open("r+b") as file:
            file.write(struct.pack("q", ahead_seconds))

    def confirm(self, state: pathlib.Path) -> None:
        """As if the stopped node with this state had run with this time for hours, so that it deletes by it."""
        (ahead_seconds,) = struct.unpack("q", self.file.read_bytes())
        (state / "clock.json").write_text(json.dumps({"seconds": int(time.time()) + ahead_seconds, "leaps": []}))


class Site:
    """One node. Without a founder it founds the federation."""

    def __init__(self, parent: pathlib.Path, name: str, server: str, founder: "Site | None" = None, *options: object):
        self.name, self.folder, self.clock = name, parent / name, Clock(parent, name=name)
        self.configuration, self.log = self.folder / "node.json5", parent / f"{name}.log"
        self.process: subprocess.Popen | None = None
        api = f"127.0.0.1:{free_port()}"
        self.api = f"http://{api}"
        self.options = ["--node", "n1", "--listen-api", api, "--listen-mesh", f"127.0.0.1:{free_port()}",
                        "--server", server, *options]
        if founder:
            self.join(founder)
        else:
            self.run("federation", "create", "lab", "--directory", parent / "lab", "--site", name,
                     "--node-directory", self.folder, *self.options)
        self.token = (self.folder / "operator.token").read_text().strip()
        self.client = httpx.Client(base_url=self.api, headers={"Authorization": f"Bearer {self.token}"},
                                   timeout=SECONDS)

    def __enter__(self) -> "Site":
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def run(self, *arguments: object, token: str | None = None) -> str:
        environment = {**self.clock.environment, "MESHNODE_PASSPHRASE": "a passphrase of the tests"}
        result = run(*arguments, token=token, environment=environment, seconds=SECONDS)
        assert result.returncode == 0, result
        return result.stdout

    def ask(self, *arguments: object) -> str:
        """Runs a command of this node's operator."""
        return self.run(*arguments, "--node", self.api, token=self.token)

    def join(self, founder: "Site", *invitation: str) -> None:
        token = founder.ask("federation", "invite", self.name, *invitation).strip()
        self.run("federation", "join", token, "--offer-models", "--directory", self.folder, *self.options)

    def configure(self, **fields: object) -> None:
        """Adds fields to the configuration."""
        text = self.configuration.read_text().rstrip().removesuffix("}")
        self.configuration.write_text(text + json.dumps(fields)[1:])

    def start(self) -> "Site":
        with self.log.open("ab") as output:
            self.process = subprocess.Popen(
                [PROGRAM, "serve", "--config", self.configuration], stdin=subprocess.DEVNULL, stdout=output,
                stderr=output, env={**os.environ, **self.clock.environment})
        wait_for(f"{self.name} listens", lambda: self.process.poll() is not None or self.client.get("/healthz"),
                 SECONDS)
        assert self.process.poll() is None, self.log.read_text()[-2000:]
        return self

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(SECONDS) == 0

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def chat(self, model: str, **fields: object) -> httpx.Response:
        return self.client.post(CHAT, json=chat_body(model, max_tokens=2) | fields)

    def await_model(self, model: str) -> None:
        wait_for(f"{model} at {self.name}", lambda: self.chat(model).raise_for_status(), SECONDS)

    def await_log(self, words: str) -> None:
        wait_for(f"{words!r} in the log of {self.name}", lambda: words in self.log.read_text(), SECONDS)
