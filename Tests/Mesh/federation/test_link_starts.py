"""What a linked federation may load and start, and what `status` says of a link."""

import contextlib
import json

import pytest

from testkit.inference.server_stand_in import NAME, StandIn
from testkit.processes import free_port, wait_for
from testkit.rigs.job_sites import SECONDS, model
from testkit.rigs.linked_sites import LinkedSites, Side

CONSENTS = {"all": ["*"], "namesake": ["lab"], "neighbour": ["north:other"],
            "named": ["north:lab"], "whole": ["north:*"]}


@pytest.fixture(scope="module")
def ollama():
    with contextlib.closing(StandIn("ollama")) as server:
        server.cards += [{"id": "other:latest"}]
        yield server


@pytest.fixture(scope="module")
def pair(tmp_path_factory, ollama):
    models = [{"id": name, "backend": {"kind": "openai", "url": ollama.url}} for name in (NAME, "other")]
    # A job outlives its node, so these end by themselves.
    models += [model(name, scheduler="local", start={"sites": sites}, command=["sh", "-c", "exit", "{socket}"])
               for name, sites in CONSENTS.items()]
    members = {"sites": ["north:*"], "groups": ["1f1a2b3c-0000-4000-8000-00000000000a"]}
    models.append(model("members", scheduler="local", start=members))
    with LinkedSites(tmp_path_factory.mktemp("links")) as sites:
        south, north = sites.lend(models)
        north.await_state("stopped", "other")
        wait_for("the offer to start", lambda: north.offer("members")["startsFor"], SECONDS)
        yield south, north


def findings(node):
    return json.loads(node.command("status", "--json").stdout)["findings"]


def test_status_shows_a_healthy_link_without_a_finding(pair):
    for node, row in zip(pair, (["north", "passive", "-"], ["south", "up", f"{NAME},"]), strict=True):
        text = node.command("status").stdout
        assert findings(node) == [] and "no site currently offers" not in text
        assert row in [line.split()[:3] for line in text.splitlines()], text


def test_a_request_loads_a_model_that_takes_turns(pair, ollama):
    answer = pair[1].ask(name="other")
    assert answer.status_code == 200, answer.text
    assert answer.headers["x-mesh-site"] == "south:lab" and ollama.loads[1:] == ["other:latest"]


@pytest.mark.parametrize("name", ["all", "namesake", "neighbour"])
def test_a_site_that_is_not_named_causes_no_job(pair, name):
    south, north = pair
    refused = north.ask(name=name)
    assert refused.status_code == 503 and "it is not started for users of north:lab" in refused.text
    assert south.plan(name)["jobs"] == [] and not {"*", "lab"} & set(north.offer(name)["startsFor"])


def test_each_request_gets_the_reason_of_a_refusal(pair):
    for _ in range(3):
        assert "only for members of certain groups" in pair[1].ask(name="members", headers={"Mesh-Deadline": "5"}).text


@pytest.mark.parametrize("name", ["named", "whole"])
def test_a_named_site_causes_a_job(pair, name):
    south, north = pair
    assert "is being started" in north.ask(name=name, headers={"Mesh-Deadline": "1"}).text
    wait_for("the job", lambda: south.plan(name)["jobs"], SECONDS)


def test_status_says_why_each_link_is_down(tmp_path):
    with LinkedSites(tmp_path) as sites, Side(tmp_path, "west") as west:
        sites.south.add_gateway([])
        west.add_gateway([sites.north.link()])
        node = sites.north.add_gateway([
            sites.south.link(),
            west.link(caFile=str(sites.south.authority.file)),
            west.link(federation="rootless", caFile=str(tmp_path / "missing.pem"), gateways=[]),
            west.link(federation="silent", gateways=[f"127.0.0.1:{free_port()}"])])
        reasons = {"south": "refuses this node", "west": "this node does not accept", "rootless": "missing.pem",
                   "silent": "does not answer"}
        wait_for("the polls", lambda: len(findings(node)) == len(reasons), SECONDS)
        status = json.loads(node.command("status", "--json").stdout)
        text = " ".join(node.command("status").stdout.split())
        for link, finding in zip(status["federationLinks"], findings(node), strict=True):
            assert reasons[link["federation"]] in link["reason"]
            assert finding["what"] == f"the link with {link['federation']} is down: {link['reason']}"
            assert finding["advice"] in text and f"{link['federation']} down" in text
