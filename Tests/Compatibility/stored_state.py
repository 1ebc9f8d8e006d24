"""Runs this program on a copy of the state that a release left, at the time at which the release stopped."""

import contextlib
import dataclasses
import json
import pathlib
import re
import socket
import sqlite3
import subprocess
import time
from collections.abc import Iterator

import httpx
import pytest
from cluster import Cluster
from heritage import ISSUER_PORT, MESH_ADDRESSES, STARTED_MODEL
from write_service import keyed_service

from testkit.inference.server_stand_in import StandIn
from testkit.inference.stub import Stub
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import run
from testkit.rigs.nodes import serving
from testkit.rigs.sites import COMPILER, Clock

HERE = pathlib.Path(__file__).parent
SECONDS = 60
#: The time between the release's stop and this program's start, by the node's clock.
DOWN_SECONDS = 30
# What the `made.json` of later releases has, too.
MADE_BY_CE80511 = {
    "addresses": {"server": "127.0.0.1:18451", "nobody": "127.0.0.1:18453"}, "auditHead": {"sequence": 18},
    "statements": [{"peer": "site-b/b1", "requests": 1}],
    "quotas": [{"rule": "daily", "subject": "user:static:alice", "taken": 187, "borrowed": 0}],
}


@dataclasses.dataclass
class Restored:
    """A node that runs on the old state."""

    folder: pathlib.Path
    client: httpx.Client
    made: dict
    #: How far the node's clock is ahead of the real one.
    shift_seconds: int
    environment: dict[str, str]
    server: Stub
    vllm: StandIn
    #: The service that `meshnode add` has added.
    service: Stub
    #: Where the node looks for the linked federation. Nobody listens there until a test starts its node.
    gateway: str
    peer: socket.socket
    cluster: Cluster
    process: subprocess.Popen
    log: pathlib.Path

    def clock_seconds(self) -> float:
        return time.time() + self.shift_seconds

    def await_ready(self) -> None:
        wait_for("the node is ready or ended",
                 lambda: self.process.poll() is not None or self.get("/readyz").is_success, SECONDS)
        assert self.process.poll() is None, f"the node does not run on the old state:\n{self.log.read_text()}"

    def get(self, path: str, user: str = "olga", token: str | None = None) -> httpx.Response:
        token = token or f"heritage-token-of-{user}"
        return self.client.get(path, headers={"Authorization": f"Bearer {token}"})

    def read(self, path: str, user: str = "olga", token: str | None = None) -> dict:
        answer = self.get(path, user, token)
        assert answer.status_code == 200, f"{path}: {answer.status_code} {answer.text[:300]}"
        return answer.json()

    def post(self, path: str, user: str, body: dict) -> httpx.Response:
        return self.client.post(path, json=body, headers={"Authorization": f"Bearer heritage-token-of-{user}"})

    def offer(self, model: str) -> dict:
        return one(one(self.read("/mesh/catalog")["models"], id=model)["sites"], site="site-a")

    def await_state(self, model: str, state: str) -> None:
        wait_for(f"{model} is {state}", lambda: self.offer(model)["state"] == state, SECONDS)

    def run(self, *arguments: object, token: str | None = None) -> str:
        done = run(*arguments, token=token, environment=self.environment)
        assert done.returncode == 0, f"exit {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def expect_until(self, end: float) -> None:
        """Skips a test of something that was stored until `end` only."""
        if self.clock_seconds() >= end:
            day = time.strftime("%Y-%m-%d", time.gmtime(end))
            pytest.skip(f"expired on {day}; the node's clock can be set back only with a C compiler")


def shifted_clock(folder: pathlib.Path, shift_seconds: int) -> dict[str, str]:
    """The environment in which a program's clock is ahead by that much; empty without a C compiler."""
    if COMPILER is None:
        return {}
    return {**Clock(folder, shift_seconds).environment, "TZ": "UTC"}


def extract(archive: pathlib.Path, folder: pathlib.Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "--no-same-owner", "-xzf", archive, "-C", folder], check=True)


def unpack(release: str, folder: pathlib.Path, **addresses: str) -> tuple[pathlib.Path, dict]:
    """The node's folder and its `made.json`. `addresses` replace those of the servers that the node knew.

    A server without a replacement is away.
    """
    extract(HERE / release / "state.tar.gz", folder)
    directory = folder / f"state-{release}/node"
    made = (MADE_BY_CE80511 if release == "ce80511" else {}) | json.loads((directory / "made.json").read_text())
    configuration = directory / "node.json5"
    text = configuration.read_text()
    replacements = {old: addresses.get(name, addresses["nobody"]) for name, old in made["addresses"].items()}
    for old in re.findall(r'\b(?:api|mesh)"?: "([0-9.:]+)"', text):
        replacements[old] = f"127.0.0.1:{free_port()}"
    configuration.write_text(re.sub(r'"port": \d+', f'"port": {addresses["nobody"].partition(":")[2]}', text))
    for file in [configuration, *directory.glob("state/discovered.json")]:
        file.write_text(
            re.sub(r"127\.0\.0\.1:\d+", lambda found: replacements.get(found[0], found[0]), file.read_text()))
    return directory, made


@contextlib.contextmanager
def closed_port(port: int = 0) -> Iterator[str]:
    """An address at which every connection is refused: it is bound, and nobody listens."""
    with socket.socket() as closed:
        # Other test runs may hold the same fixed port.
        closed.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, bool(port))
        closed.bind(("127.0.0.1", port))
        yield f"127.0.0.1:{closed.getsockname()[1]}"


def listening_address(configuration: pathlib.Path, name: str) -> str:
    return re.search(rf'\b{name}"?: "([0-9.:]+)"', configuration.read_text())[1]


def resume_jobs(made: dict, cluster: Cluster, mesh_addresses: dict[str, str], environment: dict[str, str]) -> None:
    """Runs the scripts that the release wrote. Nothing in them changes but the nodes' ports.

    `mesh_addresses` has the nodes' new addresses, under their names in `MESH_ADDRESSES`.
    """
    def redirected(script: str) -> str:
        for name, mesh_address in mesh_addresses.items():
            old, new = (address.partition(":")[2] for address in (MESH_ADDRESSES[name], mesh_address))
            script = script.replace(f'"port":{old}', f'"port":{new}')
        return script

    cluster.fix_job_keys()
    for job in made.get("clusterJobs", []):
        cluster.resume_job(job | {"script": redirected(job["script"])}, environment)
    if "scriptByHand" in made:
        script = cluster.folder / "attach.sh"
        script.write_text(redirected(made["scriptByHand"]))
        cluster.run_script(script, environment)


@contextlib.contextmanager
def restored(release: str, folder: pathlib.Path) -> Iterator[Restored]:
    """The node is started, and may not be ready yet."""
    with (contextlib.closing(Stub()) as server, closed_port() as nobody, closed_port(ISSUER_PORT),
          contextlib.closing(StandIn()) as vllm, socket.create_server(("127.0.0.1", 0)) as peer,
          contextlib.closing(keyed_service()) as service):
        vllm.cards.append({"id": STARTED_MODEL})
        gateway = f"127.0.0.1:{free_port()}"
        directory, made = unpack(release, folder, server=f"127.0.0.1:{server.port}", nobody=nobody, globus=nobody,
                                 vllm=f"127.0.0.1:{vllm.server.server_port}", service=f"127.0.0.1:{service.port}",
                                 linked=gateway)
        with contextlib.closing(sqlite3.connect(directory / "state/mesh.db")) as database, database:
            database.execute("UPDATE nodes SET address = ?", [f"127.0.0.1:{peer.getsockname()[1]}"])
        configuration = directory / "node.json5"
        # Invitations, keys, quotas and jobs of that day have expired by the real clock.
        shift_seconds = made["madeAt"] + DOWN_SECONDS - int(time.time())
        environment = shifted_clock(folder, shift_seconds)
        with (httpx.Client(base_url=f"http://{listening_address(configuration, 'api')}", timeout=60) as client,
              contextlib.closing(Cluster(folder / "cluster")) as cluster):
            resume_jobs(made, cluster, {"site-a": listening_address(configuration, "mesh")}, environment)
            with serving(configuration, environment | cluster.environment) as (process, log):
                yield Restored(
                    folder=directory, client=client, made=made, shift_seconds=shift_seconds if environment else 0,
                    environment=environment, server=server, vllm=vllm, service=service, gateway=gateway, peer=peer,
                    cluster=cluster, process=process, log=log)


@contextlib.contextmanager
def joined(node: Restored, site: str, folder: pathlib.Path, **invited: object) -> Iterator[httpx.Client]:
    """The operator's client of a new node of another site, which offers the models that the stub lists."""
    api = f"127.0.0.1:{free_port()}"
    invitation = node.post("/mesh/federation/invites", "olga", {"site": site, **invited}).raise_for_status().json()
    node.run("federation", "join", invitation["token"], "--node", "new", "--directory", folder, "--listen-api", api,
             "--listen-mesh", f"127.0.0.1:{free_port()}", "--server", f"http://127.0.0.1:{node.server.port}/v1",
             "--offer-models")
    headers = {"Authorization": f"Bearer {(folder / 'operator.token').read_text().strip()}"}
    with (serving(folder / "node.json5", node.environment),
          httpx.Client(base_url=f"http://{api}", headers=headers, timeout=SECONDS) as client):
        yield client


def one(items: list[dict], **fields: object) -> dict:
    """The one item that has these fields."""
    found = [item for item in items if all(item.get(name) == value for name, value in fields.items())]
    assert len(found) == 1, f"{len(found)} items with {fields} in {json.dumps(items, indent=1)}"
    return found[0]
