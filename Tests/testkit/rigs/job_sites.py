"""Two sites for the tests of jobs: `entry` has no model, and `gpu` runs its models as jobs."""

import collections
import contextlib
import itertools
import json
import pathlib
import signal
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Iterator

import httpx

from testkit.certificates import DAY, Authority
from testkit.clients.answers import Streamed
from testkit.clients.chat import CHAT, chat_body
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import PROGRAM, run
from testkit.rigs.nodes import TOKENS, serving, tell, write_configuration
from testkit.rigs.pair import events_of
from testkit.standalone import STANDALONE

SECONDS = 90
SERVER = [sys.executable, str(STANDALONE / "job_server.py")]
OPERATOR = {"Authorization": f"Bearer {TOKENS['operator']}"}


def model(name="m", *arguments, scheduler="slurm", servers=None, start=None, **backend):
    """A model's entry, whose jobs run the stand-in with these arguments."""
    return {"id": name, "servers": servers or {}, "capabilities": ["chat", "transcription"],
            "start": {"sites": ["*"], "expectedSeconds": 10, **(start or {})},
            "backend": {"kind": "job", "scheduler": scheduler, "slots": 4,
                        "command": [*SERVER, "{socket}", "--name", name, *arguments], **backend}}


class Node:
    def __init__(self, path: pathlib.Path, environment: dict[str, str] | None, program: pathlib.Path = PROGRAM):
        self.path, self.environment = path, environment
        self.program = program
        self.settings = json.loads(path.read_text())
        self.api = f"http://{self.settings['listen']['api']}"
        self.client = httpx.Client(base_url=self.api, headers={"Authorization": f"Bearer {TOKENS['user']}"},
                                   timeout=SECONDS, limits=httpx.Limits(max_connections=None))
        self.running = contextlib.ExitStack()
        self.earlier_logs = ""

    def start(self, prefix: list[str] | None = None) -> None:
        self.process, self.log_file = self.running.enter_context(
            serving(self.path, self.environment, prefix, program=self.program))
        wait_for("the node is ready",
                 lambda: self.process.poll() is not None or self.client.get("/readyz").is_success, SECONDS)
        assert self.process.poll() is None, self.log

    def kill(self) -> None:
        self.running.close()
        self.earlier_logs = self.log
        self.log_file.write_text("")

    def restart(self, **changes: object) -> None:
        self.kill()
        self.settings.update(changes)
        self.path.write_text(json.dumps(self.settings))
        self.start()

    @property
    def log(self) -> str:
        return self.earlier_logs + self.log_file.read_text()

    def reload(self, **changes: object) -> None:
        before = self.log.count("reloaded")
        self.settings.update(changes)
        self.path.write_text(json.dumps(self.settings))
        self.process.send_signal(signal.SIGHUP)
        wait_for("the reload", lambda: self.log.count("reloaded") > before, SECONDS)
        assert "not reloaded" not in self.log

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        self.process.send_signal(signal.SIGSTOP)
        try:
            threads = pathlib.Path(f"/proc/{self.process.pid}/task")
            wait_for("the node is paused",
                     lambda: all(") T " in path.read_text() for path in threads.glob("*/stat")), SECONDS)
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    @contextlib.contextmanager
    def unwritable(self, database: str) -> Iterator[None]:
        """Holds the write lock of one of its databases, as another program might."""
        path = pathlib.Path(self.settings["stateDirectory"], database)
        with contextlib.closing(sqlite3.connect(path, isolation_level=None, timeout=SECONDS)) as connection:
            connection.execute("BEGIN IMMEDIATE")
            yield

    def read(self, path: str) -> dict:
        return self.client.get(path, headers=OPERATOR).raise_for_status().json()

    def command(self, *arguments: object) -> subprocess.CompletedProcess:
        return run(*arguments, "--node", self.api, token=TOKENS["operator"])

    def plan(self, name: str = "m") -> dict:
        return next(entry for entry in self.read("/mesh/jobs")["models"] if entry["id"] == name)

    def jobs(self, *states: str, name: str = "m") -> list[dict]:
        return [job for job in self.plan(name)["jobs"] if job["state"] in states]

    def await_jobs(self, state: str, count: int = 1, name: str = "m", seconds: float = SECONDS) -> list[dict]:
        def found() -> list[dict] | None:
            jobs = self.jobs(state, name=name)
            return jobs if len(jobs) == count else None
        return wait_for(f"{count} jobs of {name} are {state}", found, seconds)

    def offer(self, name: str = "m") -> dict:
        return next(entry for entry in self.read("/mesh/catalog")["models"] if entry["id"] == name)["sites"][0]

    def await_state(self, state: str, name: str = "m") -> dict:
        return wait_for(f"{name} is {state}", lambda: (offer := self.offer(name))["state"] == state and offer, SECONDS)

    def ask(self, text: str = "Hello.", name: str = "m", headers: dict[str, str] | None = None,
            **fields: object) -> httpx.Response:
        return self.client.post(CHAT, headers=headers, json=chat_body(name, text, max_tokens=8) | fields)


class Sites(contextlib.ExitStack):
    federation = "tests"
    certificate_life = DAY
    admitted = ("gpu", "entry")

    def __init__(self, folder: pathlib.Path, models: list[dict], environment: dict[str, str] | None = None,
                 **settings: object):
        super().__init__()
        self.folder, self.environment = folder, environment
        self.authority = Authority("tests", folder / "ca")
        self.nodes: list[Node] = []
        try:
            self.gpu = self.add("gpu", "n1", models=models, **settings)
            self.entry = self.add("entry", "n1")
            for entry in models:
                sites = [] if entry["backend"].get("scheduler") == "none" else entry["start"]["sites"]
                wait_for("the entry knows the model",
                         lambda name=entry["id"], sites=sites: self.entry.offer(name)["startsFor"] == sites, SECONDS)
        except BaseException:
            self.close()
            raise

    def add(self, site: str, name: str, program: pathlib.Path = PROGRAM, seeds: list[str] | None = None,
            **settings: object) -> Node:
        identity = self.authority.issue(site, name, ends_in=self.certificate_life)
        path = write_configuration(
            self.folder, identity, self.federation, site, name,
            seeds or [node.settings["listen"]["mesh"] for node in self.nodes],
            **{"listen": {"api": f"127.0.0.1:{free_port()}", "mesh": f"127.0.0.1:{free_port()}"}, "loops": 2,
               **settings})
        tell(path, [self.authority.admission(admitted) for admitted in self.admitted])
        node = Node(path, self.environment, program)
        self.nodes.append(node)
        self.enter_context(node.client)
        self.enter_context(node.running)
        # pytest shows this for a test that has failed.
        self.callback(lambda: print(f"--- {site}/{name}\n{node.log[-12_000:]}"))
        node.start()
        return node


class Federation(Sites):
    """Sites `a`, `b` and `c`, with the models that are given for each."""

    admitted = ("a", "b", "c")

    def __init__(self, folder: pathlib.Path, environment: dict[str, str] | None, *models: list[dict],
                 **settings: object):
        contextlib.ExitStack.__init__(self)
        self.folder, self.environment = folder, environment
        self.authority = Authority("tests", folder / "ca")
        self.nodes = []
        try:
            self.a, self.b, self.c = (self.add(site, "n1", models=entries, **settings)
                                      for site, entries in zip(self.admitted, models, strict=True))
            for node in self.nodes:
                wait_for("every site's offer is known", lambda node=node: sum(map(len, models)) == sum(
                    len(entry["sites"]) for entry in node.read("/mesh/catalog")["models"]), SECONDS)
        except BaseException:
            self.close()
            raise


class Traffic:
    """Clients that each read one stream after another. Nothing is retried, and every outcome is counted."""

    def __init__(self, node: Node, name: str = "m", tokens: int = 40, **fields: object):
        self.fields = fields
        self.node, self.name, self.tokens = node, name, tokens
        self.served: collections.Counter[str] = collections.Counter()
        self.failures: list[str] = []
        self.numbers = itertools.count()

    @contextlib.contextmanager
    def clients(self, count: int) -> Iterator["Traffic"]:
        ends = threading.Event()
        threads = [threading.Thread(target=self.keep_asking, args=(ends,)) for _ in range(count)]
        for thread in threads:
            thread.start()
        try:
            yield self
        finally:
            ends.set()
            for thread in threads:
                thread.join()

    def keep_asking(self, ends: threading.Event) -> None:
        while not ends.is_set():
            is_done = False
            try:
                question = f"Number {next(self.numbers)}."
                response = self.node.ask(question, self.name, stream=True, max_tokens=self.tokens, **self.fields)
                text = response.text
                # Keep-alive comments follow `[DONE]` if the server stops just before it ends the body.
                is_done = text.endswith("\n\n") and Streamed(response.status_code, response.headers, text).is_done
            except httpx.HTTPError as error:
                text = repr(error)
            words = "".join(choice["delta"].get("content") or "" for event in events_of(text)
                            for choice in event.get("choices", [])).split()
            if len(words) == self.tokens and is_done:
                self.served[words[0]] += 1
            else:
                self.failures.append(text[-300:])
                ends.wait(0.5)

    def await_answer_of(self, label: str) -> None:
        before = self.served[label]
        wait_for(f"{label} answers", lambda: self.served[label] > before, SECONDS)
