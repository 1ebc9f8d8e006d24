"""A paid service changes nothing for those who have not chosen it, and costs nothing while nobody uses it."""

import contextlib

import pytest

from testkit.inference.server_stand_in import StandIn
from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.job_sites import OPERATOR, SECONDS, Federation
from testkit.rigs.lone_node import entry
from testkit.stand_ins.hosted_service import KEY, HostedService

PRIVATE = {"access": {"users": ["operator"]}}


@pytest.fixture
def server():
    with contextlib.closing(StandIn()) as running:
        yield running


@pytest.fixture
def service():
    with contextlib.closing(HostedService("/v1", ("coder", "nickname", "own", "unique"))) as running:
        yield running


@pytest.fixture
def sites(tmp_path, server):
    """`b` has the model `own`, with an alias and a group."""
    models = [], [entry(server, "own", aliases=["nickname"])], []
    settings = {"modelGroups": {"coder": ["own"]}, "health": {"intervalSeconds": 0.1}}
    with Federation(tmp_path, {"SERVICE_KEY": KEY}, *models, **settings) as running:
        for node in running.nodes:
            node.await_state("running", "own")
        yield running


def paid(service, **settings):
    backend = {"kind": "openai", "url": service.url, "keyEnvironment": "SERVICE_KEY", "hosted": True}
    return {"backend": backend, **settings}


def add(sites, service):
    sites.a.reload(models=[paid(service, discover="*", prefix="paid/", **PRIVATE)])
    wait_for("it answers", lambda: sites.a.ask(name="paid/own", headers=OPERATOR).is_success, SECONDS)


def site_of(node, name, headers=None):
    return node.ask(name=name, headers=headers).raise_for_status().headers["x-mesh-site"]


def test_a_private_model_hides_no_group_and_no_alias(sites, service):
    sites.a.reload(models=[paid(service, id=name, **PRIVATE) for name in ("nickname", "unique")])
    sites.c.reload(modelGroups={"unique": ["own"]})
    sites.c.await_state("running", "unique")
    assert [site_of(sites.c, name) for name in ("unique", "nickname")] == ["b", "b"]
    assert "unique" in [model["id"] for model in sites.c.client.get("/v1/models").json()["data"]]
    assert site_of(sites.a, "nickname", OPERATOR) == "a"


def test_a_paid_service_takes_no_name_over(sites, service):
    add(sites, service)
    assert [site_of(sites.a, name, OPERATOR) for name in ("own", "nickname", "unique")] == ["b", "b", "a"]
    wait_for("it is stored", (sites.folder / "a-n1-state/names.json").exists, SECONDS)
    sites.b.reload(models=[])
    sites.a.restart()
    assert site_of(sites.a, "paid/own", OPERATOR) == "a"
    assert not sites.a.ask(name="own", headers=OPERATOR).is_success


def test_a_paid_service_leaves_its_name_to_a_server_that_comes_later(sites, service, server):
    add(sites, service)
    sites.c.reload(models=[entry(server, "unique")])
    sites.a.await_state("running", "paid/unique")
    assert site_of(sites.a, "unique", OPERATOR) == "c"


def test_a_private_service_that_fails_is_no_finding_elsewhere(sites, service):
    def findings(node):
        return [finding for finding in node.read("/mesh/health")["findings"] if "unique" in finding["what"]]

    add(sites, service)
    service.required = {"Authorization": "Bearer another"}
    sites.a.reload()
    sites.b.await_state("failed", "unique")
    [finding] = findings(sites.a)
    assert (finding["name"], finding["level"]) == ("account", "fail")
    assert "refuses the site's own key" in finding["what"]
    assert not findings(sites.b)


def test_a_shared_service_that_fails_is_one_finding_elsewhere(sites, service):
    sites.a.reload(models=[paid(service, discover="*", prefix="paid/")])
    sites.b.await_state("running", "unique")
    service.required = {"Authorization": "Bearer another"}
    sites.a.reload()
    sites.b.await_state("failed", "unique")
    [finding] = [finding for finding in sites.b.read("/mesh/health")["findings"] if finding["models"]]
    assert len(finding["models"]) == len(service.models) and finding["alert"] == "modelLost"


def test_add_names_what_it_leaves_alone(sites, service, tmp_path):
    (tmp_path / "key").write_text(KEY)
    result = run("add", service.url, "--key-file", tmp_path / "key", "--name", "paid", "--config", sites.a.path)
    assert "that have them: coder, nickname, own." in result.stdout, result.stdout + result.stderr
    assert "the node offers paid/coder, paid/nickname, paid/own, unique" in result.stdout


def test_the_list_is_read_on_demand_alone(sites, service, server):
    add(sites, service)
    sites.a.restart()
    reads = service.count("GET")
    polls = server.polls
    wait_for("polls of an ordinary server", lambda: server.polls > polls + 40, SECONDS)
    assert service.count("GET") == reads
    service.models.append("new")
    wait_for("it is offered", lambda: sites.a.ask(name="paid/new", headers=OPERATOR).is_success, SECONDS)
    # The second read is for the changed models.
    assert service.count("GET") <= reads + 2


def test_a_list_is_read_to_its_last_page(sites, service):
    service.page_size = 1
    add(sites, service)
    assert site_of(sites.a, "paid/unique", OPERATOR) == "a"
