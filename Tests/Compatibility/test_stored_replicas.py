"""What a release's replicas shared holds again: its records, their tombstones, the site's secret, and its job.

`write_replicas.py` has the site. Its replica `r2` stopped before the last changes, and learns them only now.
"""

import contextlib
import dataclasses
import json
import pathlib
import re
import shutil
import time
from collections.abc import Iterator

import pytest
from cluster import Cluster
from federations import await_replicas, start_together
from heritage import ISSUER_PORT, MESH_ADDRESSES, Node
from releases import HERE, LAST_RELEASE, since
from stored_state import DOWN_SECONDS, SECONDS, closed_port, extract, one, resume_jobs, shifted_clock
from write_replicas import FOLDER, FORMER_MODEL, NAMES, PREFIX, REMOTE_MODEL, SITE, WRITTEN_SETTINGS
from write_service import keyed_service

from testkit.inference.server_stand_in import StandIn
from testkit.inference.stub import MEDIA_MODEL, Stub
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import PROGRAM, run

RELEASES = since("026c7072")
each_release = pytest.mark.parametrize("release", RELEASES)


@dataclasses.dataclass
class Site:
    nodes: list[Node]
    made: dict
    vllm: StandIn
    cluster: Cluster

    def start(self, programs: list[pathlib.Path]) -> None:
        start_together(dict(zip(self.nodes, programs, strict=True)))
        await_replicas(*self.nodes)

    def expect_access(self, node: Node) -> None:
        """Who had access at `r1` when it stopped has it at this node, and nobody else."""
        def statuses(kind: str) -> dict[str, int]:
            return {name: node.call(token, "GET", "/v1/models").status_code for name, token in self.made[kind].items()}

        wait_for("the tombstones hold", lambda: set(statuses("withdrawn").values()) == {401}, SECONDS)
        assert statuses("valid") == dict.fromkeys(self.made["valid"], 200)
        assert node.client.post("/page/link", json={"secret": self.made["usedLink"]}).is_client_error
        wait_for("one block is left", lambda: [
            block["subject"] for block in node.ask("olga", "/mesh/blocks")["blocks"]] == ["mallory"], SECONDS)
        assert node.call("mallory", "GET", "/v1/models").json()["error"]["code"] == "user_blocked"


@contextlib.contextmanager
def restored_site(release: str, folder: pathlib.Path) -> Iterator[Site]:
    """The job runs, and the replicas are not started. Only their addresses are new."""
    extract(HERE / release / "state.tar.gz", folder)
    top = folder / f"state-{release}"
    made = json.loads((top / "node/made.json").read_text())
    environment = shifted_clock(folder, made["madeAt"] + DOWN_SECONDS - int(time.time()))
    mesh_addresses = {name: f"127.0.0.1:{free_port()}" for name in NAMES}
    with contextlib.ExitStack() as stack:
        stack.enter_context(closed_port(ISSUER_PORT))
        server, service, vllm, cluster = (
            stack.enter_context(contextlib.closing(stand_in))
            for stand_in in (Stub(), keyed_service(), StandIn(), Cluster(folder / "cluster")))
        ports = {"server": server.port, "service": service.port, "vllm": vllm.server.server_port}
        replacements = {made["addresses"][name]: f"127.0.0.1:{port}" for name, port in ports.items()}
        replacements |= {MESH_ADDRESSES[name]: address for name, address in mesh_addresses.items()}
        nodes = []
        for name in NAMES:
            file = top / FOLDER / name / "node.json5"
            replacements[json.loads(file.read_text())["listen"]["api"]] = f"127.0.0.1:{free_port()}"
            file.write_text(
                re.sub(r"127\.0\.0\.1:\d+", lambda found: replacements.get(found[0], found[0]), file.read_text()))
            nodes.append(stack.enter_context(contextlib.closing(Node(name, file))))
            nodes[-1].environment = environment | cluster.environment
        resume_jobs(made["replicas"], cluster, mesh_addresses, environment)
        yield Site(nodes, made["replicas"], vllm, cluster)


@pytest.fixture(scope="module", params=RELEASES)
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Both replicas run this program."""
    with restored_site(request.param, tmp_path_factory.mktemp(request.param)) as restored:
        restored.start([PROGRAM, PROGRAM])
        yield restored


@pytest.fixture(params=NAMES)
def node(request: pytest.FixtureRequest, site: Site) -> Node:
    return site.nodes[NAMES.index(request.param)]


def test_records_and_tombstones(site: Site, node: Node):
    site.expect_access(node)


def test_files_of_both_replicas(site: Site, node: Node):
    assert {file["id"] for file in node.ask("alice", "/v1/files")["data"]} == set(site.made["files"].values())
    for name, file in site.made["files"].items():
        assert node.call("alice", "GET", f"/v1/files/{file}/content").text == f"at {name}"


def test_used_quota(site: Site):
    found = site.nodes[0].ask("olga", "/mesh/quotas")["quotas"]
    stored = one(site.made["quotas"], subject="user:static:bob")
    assert one(found, subject=stored["subject"])["taken"] == stored["taken"] > 0


def test_cache_salt_of_the_sites_secret(site: Site, node: Node):
    wait_for("the model runs", lambda: node.request_id("carol", "salted"), SECONDS)
    assert site.vllm.generated[-1]["cache_salt"] == site.made["cacheSalt"]


def test_the_pinned_job_is_adopted(site: Site, node: Node):
    wait_for("the job has attached", lambda: node.own_state("pinned-job") == "running", SECONDS)
    assert node.infer("carol", "pinned-job").status_code == 200
    wait_for("its owner keeps it", lambda: one(
        one(node.ask("olga", "/mesh/catalog")["models"], id="pinned-job")["sites"], kept=True), SECONDS)
    [job] = node.plan("pinned-job")["jobs"]
    assert (job["id"], job["name"]) == (site.made["job"]["id"], site.made["job"]["name"])
    assert site.cluster.actions() == []


def test_a_paid_service_takes_no_former_name(site: Site):
    """It lists both models, and only one of the names was another server's."""
    first = site.nodes[0]
    for model in (PREFIX + FORMER_MODEL, MEDIA_MODEL):
        wait_for(f"{model} is known", lambda model=model: first.ask("olga", f"/v1/models/{model}"), SECONDS)
    assert first.infer("olga", FORMER_MODEL).is_error


def test_lost_usage_is_restored_from_the_other_replica(site: Site):
    wait_for("the request is back", lambda: one(
        site.nodes[0].ask("olga", "/mesh/usage?by=key,model")["rows"], model=REMOTE_MODEL, key=f"restored:{SITE}/r2",
        requests=1), SECONDS)


@each_release
def test_the_records_alone_fill_a_replicas_stores(release: str, tmp_path: pathlib.Path):
    """`r1` has lost all that it could share again, but for `replicas.db`. It also knows who is away."""
    with restored_site(release, tmp_path) as site:
        first = site.nodes[0]
        for store in ("keys", "users", "blocks", "names"):
            for path in first.configuration.parent.glob(f"state/{store}.db*"):
                path.unlink()
        first.start(PROGRAM)
        site.expect_access(first)
        assert first.ask("alice", "/v1/keys")["replicasAway"] == [f"{SITE}/r2"]
        assert first.ask("olga", "/mesh/purge", json={"user": site.made["seenName"]})["removed"]["names"] == 1


@pytest.mark.parametrize("upgraded", NAMES)
def test_the_other_replica_still_runs_the_release(released: pathlib.Path, upgraded: str, tmp_path: pathlib.Path):
    with restored_site(LAST_RELEASE, tmp_path) as site:
        site.start([PROGRAM if name == upgraded else released for name in NAMES])
        for node in site.nodes:
            site.expect_access(node)


@each_release
def test_settings_as_create_and_join_wrote_them(release: str, tmp_path: pathlib.Path):
    with restored_site(release, tmp_path) as site:
        for node in site.nodes:
            shutil.copy(node.configuration.with_name(WRITTEN_SETTINGS), node.configuration)
            done = run("check", node.configuration, environment=node.environment)
            assert done.returncode == 0, done.stdout + done.stderr
