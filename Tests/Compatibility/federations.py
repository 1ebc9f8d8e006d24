"""Small federations whose nodes each run any version of the program, one version after the other."""

import contextlib
import json
import os
import pathlib
import re
import signal
import subprocess
from collections.abc import Iterator

import httpx

from testkit.certificates import Authority
from testkit.clients.chat import bearer, chat_body
from testkit.processes import free_port, wait_for
from testkit.rigs.nodes import TOKENS, tell, write_configuration

READY_SECONDS = 60
STOP_SECONDS = 60  # Requests in flight have 30 s to end.
KNOWN_SECONDS = 60
ROLES = {role: bearer(token) for role, token in TOKENS.items()}


class Member:
    """A node with its configuration and state, which outlive each program that runs it."""

    def __init__(self, site: str, configuration: pathlib.Path):
        self.site = site
        self.configuration = configuration
        self.log = configuration.with_suffix(".log")
        address = json.loads(configuration.read_text())["listen"]["api"]
        self.client = httpx.Client(base_url=f"http://{address}", timeout=60)
        self.environment: dict[str, str] = {}
        self.process: subprocess.Popen | None = None

    def start(self, program: pathlib.Path) -> None:
        self.launch(program)
        self.await_ready()

    def launch(self, program: pathlib.Path) -> None:
        with self.log.open("ab") as output:
            self.process = subprocess.Popen(
                [program, "serve", "--config", self.configuration], stdin=subprocess.DEVNULL, stdout=output,
                stderr=output, env={**os.environ, "NO_PROXY": "*", **self.environment})

    def await_ready(self) -> None:
        wait_for(f"{self.site} is ready or ended",
                 lambda: self.process.poll() is not None or self.client.get("/readyz").is_success, READY_SECONDS)
        assert self.process.poll() is None, f"{self.site} ended:\n{self.log_text()}"

    def stop(self) -> None:
        """Ends it as an upgrade does: it leaves the mesh and finishes its requests."""
        self.process.send_signal(signal.SIGTERM)
        assert self.process.wait(STOP_SECONDS) == 0, self.log_text()

    def close(self) -> None:
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        self.client.close()

    def log_text(self) -> str:
        return self.log.read_text(errors="replace")[-8000:]

    def get(self, path: str, role: str = "operator") -> httpx.Response:
        return self.client.get(path, headers=ROLES[role])

    def read(self, path: str, role: str = "operator") -> dict:
        answer = self.get(path, role)
        assert answer.status_code == 200, f"{self.site}{path}: {answer.status_code} {answer.text[:500]}"
        return answer.json()

    def post(self, path: str, role: str = "user", **body: object) -> httpx.Response:
        return self.client.post(path, headers=ROLES[role], **body)

    def chat(self, model: str, **fields: object) -> httpx.Response:
        return self.post("/v1/chat/completions", json=chat_body(model, max_tokens=8) | fields)

    def replicas(self) -> list[str]:
        """The other replicas that are not away."""
        return re.findall(r'^meshnode_replica_up{replica="(.*?)"} 1$', self.get("/metrics").text, re.MULTILINE)

    def knows(self, site: str, model: str) -> bool:
        """Whether this node sees a model running at a site."""
        models = {entry["id"]: entry["sites"] for entry in self.read("/mesh/catalog")["models"]}
        return any(place["site"] == site and place["state"] == "running" for place in models.get(model, []))


@contextlib.contextmanager
def federation(folder: pathlib.Path, sites: dict[str, dict], carriers: dict[str, str] | None = None,
               seed: str | None = None) -> Iterator[list[Member]]:
    """Nodes that are admitted and configured, not started. A name is that of a site with one node, or `SITE/NODE`.

    `sites`: what each one's configuration has beside the basics. `carriers`: which site relays connections to another.
    `seed`: the only site whose address the others are given; by default, each is given all.
    """
    authority = Authority("tests", folder / "ca")
    admissions = [authority.admission(site) for site in {name.partition("/")[0] for name in sites}]
    listening = {site: {"api": f"127.0.0.1:{free_port()}", "mesh": f"127.0.0.1:{free_port()}"} for site in sites}
    members = []
    for name, settings in sites.items():
        site, _, node = name.partition("/")
        node = node or "n1"
        seeds = [listen["mesh"] for other, listen in listening.items() if other != name and seed in (None, other)]
        settings = {"listen": listening[name], "loops": 1, "health": {"intervalSeconds": 0.5}, **settings}
        if carriers and site in carriers:
            settings["carriers"] = [listening[carriers[site]]["mesh"]]
        path = write_configuration(folder, authority.issue(site, node), "tests", site, node, seeds, **settings)
        tell(path, admissions)
        members.append(Member(site, path))
    try:
        yield members
    finally:
        for member in members:
            member.close()


def start_together(programs: dict[Member, pathlib.Path]) -> None:
    """Faster than one after the other: a node that finds none of its seeds is ready only after five seconds."""
    for member, program in programs.items():
        member.launch(program)
    for member in programs:
        member.await_ready()


def know_each_other(members: list[Member], models: dict[str, str]) -> None:
    """Waits until every node sees the model of each site."""
    wait_for(f"all see {models}", lambda: all(member.knows(*model) for member in members for model in models.items()),
             KNOWN_SECONDS)


def await_replicas(*members: Member) -> None:
    wait_for("the replicas meet", lambda: all(len(member.replicas()) == len(members) - 1 for member in members),
             KNOWN_SECONDS)
