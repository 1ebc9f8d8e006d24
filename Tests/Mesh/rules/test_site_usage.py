"""Give and take: two sites' tables mirror each other, within a federation and across a link."""

import collections
import contextlib
import json
import time

import pytest
from operate.test_console import AXE, log_in, show

from testkit.clients.browser import PROGRAM, Browser
from testkit.clients.visitor import Visitor
from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Node
from testkit.rigs.linked_sites import LinkedSites
from testkit.rigs.nodes import TOKENS
from testkit.rigs.sites import Clock

CHAT = "/v1/chat/completions"
MESSAGES = [{"role": "user", "content": "Hello."}]
ENDLESS = {"messages": MESSAGES, "stream": True, "stub_events": 50_000, "stub_pause_seconds": 0.002}
ACCOUNTS = {"reconcileSeconds": 0.5}
#: `lab` and `second` are one site of the south, `other` is another, and `north` is the north's site `lab`.
Nodes = collections.namedtuple("Nodes", "lab second other north")


@pytest.fixture(scope="module")
def offering():
    with contextlib.closing(Stub()) as stub:
        backend = {"kind": "openai", "url": f"http://127.0.0.1:{stub.port}/v1", "upstreamModel": CHAT_MODEL}
        yield lambda *names: {"accounts": ACCOUNTS, "models": [{"id": name, "backend": backend} for name in names]}


def use_in_every_way(node: Node, name: str) -> None:
    """Six requests that get all or part of an answer, of which one breaks off, and one that gets none."""
    for _ in range(2):
        assert node.ask(name=name, headers={"Idempotency-Key": name}).status_code == 200
    assert node.ask(name=name, stub_status=400).status_code == 400
    assert "[DONE]" in node.ask(name=name, stream=True).text
    with node.client.stream("POST", CHAT, json={"model": name, **ENDLESS}) as cancelled:
        next(cancelled.iter_lines())
    line = {"method": "POST", "url": CHAT, "body": {"model": name, "messages": MESSAGES}}
    lines = "".join(json.dumps({"custom_id": key, **line}) + "\n" for key in "ab")
    file = node.client.post("/v1/files", data={"purpose": "batch"}, files={"file": ("in.jsonl", lines)}).json()
    order = {"input_file_id": file["id"], "endpoint": CHAT, "completion_window": "24h"}
    path = "/v1/batches/" + node.client.post("/v1/batches", json=order).json()["id"]
    wait_for("the batch", lambda: node.client.get(path).json()["status"] == "completed", SECONDS)
    assert "[DONE]" not in node.ask(name=name, stream=True, stub_cut_after=2, stub_pause_seconds=0.02).text


@pytest.fixture(scope="module")
def nodes(tmp_path_factory, offering):
    with LinkedSites(tmp_path_factory.mktemp("usage")) as sites:
        lab = sites.south.add_gateway([sites.north.link()], **offering("first"))
        second = sites.south.add("lab", "n2", links=[sites.north.link(gateways=[])], **offering("second"))
        other = sites.south.add("other", "n1", **offering("others"))
        north = sites.north.add_gateway([sites.south.link()], **offering("northern"))
        for node, name in [(other, "first"), (second, "others"), (lab, "others"), (lab, "second"), (north, "first"),
                           (north, "second"), (lab, "northern")]:
            node.await_state("running", name)
            use_in_every_way(node, name)
        yield Nodes(lab, second, other, north)


def table(node: Node, site: str, direction: str) -> list[dict]:
    rows = node.read("/mesh/usage/sites")["rows"]
    return [row for row in rows if (row.pop("site"), row.pop("direction")) == (site, direction)]


def test_the_tables_mirror_each_other(nodes):
    for lender, lender_name, guest, guest_name, rounds in [
        (nodes.lab, "lab", nodes.other, "other", 1), (nodes.other, "other", nodes.second, "lab", 2),
        (nodes.second, "south:lab", nodes.north, "north:lab", 2), (nodes.north, "north:lab", nodes.lab, "south:lab", 1),
    ]:
        served, received = (lender, guest_name, "served"), (guest, lender_name, "received")
        rows = wait_for("agreement", lambda a=served, b=received: table(*a) == table(*b) and table(*a), SECONDS)
        assert [sum(row[name] for row in rows) for name in ("requests", "failures")] == [6 * rounds, rounds]
    assert {row["site"] for row in nodes.lab.read("/mesh/usage/sites")["rows"]} == {"other", "north:lab"}


def test_a_mistake_of_the_client_is_no_failure(nodes):
    node = nodes.other
    node.await_state("running", "others")
    assert node.ask(name="others", stub_status=400).status_code == 400
    assert node.ask(name="others", stub_prompt_tokens=9000).status_code == 400
    assert node.ask(name="others", stub_status=500).status_code >= 500
    [row] = [row for row in node.read("/mesh/usage?by=model")["rows"] if row["model"] == "others"]
    assert (row["requests"], row["failures"]) == (3, 1)
    assert len(node.read("/mesh/receipts?outcome=failed&model=others")["receipts"]) == 1


def test_the_commands(nodes):
    for arguments in (["usage"], ["usage", "sites"]):
        text = nodes.lab.command(*arguments).stdout
        assert ["north:lab", "served", "12"] in [line.split()[:3] for line in text.splitlines()] and "█" in text
    assert nodes.lab.command("usage", "sites", "--until", "2020-02-01").stdout == (
        "no usage with other sites from 2020-01-02 to 2020-01-31\n")
    assert "a day such as" in nodes.lab.command("usage", "sites", "--since", "soon").stderr
    assert nodes.lab.client.get("/mesh/usage/sites").status_code == 403


@pytest.mark.skipif(PROGRAM is None, reason="there is no chromium")
def test_the_console_has_a_curve_and_a_download(nodes, tmp_path):
    with Browser(tmp_path) as browser:
        page = Visitor(browser, "about:blank")
        log_in(page, nodes.lab, TOKENS["viewer"])
        page.wait("document.querySelector('.map') !== null")
        show(page, "#/usage", "north:lab")
        page.click("other", "th a")
        page.wait("document.querySelector('main').textContent.includes('Each day with other')")
        assert page.evaluate("document.querySelectorAll('.curves path').length") == 2
        name = "usage-sites-{firstDay}-{lastDay}.csv".format(**nodes.lab.read("/mesh/usage/sites?since=7d"))
        assert page.download("Download CSV", tmp_path / name) == nodes.lab.command("usage", "sites", "--csv").stdout
        page.evaluate(AXE.read_text())
        assert page.evaluate("axe.run().then(all => all.violations.map(one => one.id))") == []
        assert page.errors == []


def test_a_node_that_is_not_counted_is_named(nodes):
    nodes.second.kill()
    done = nodes.lab.command("usage", "sites", "--csv")
    assert done.returncode == 1 and "lab/n2 is not counted" in done.stderr and "north:lab,served" in done.stdout


def test_a_one_way_link_mirrors_at_midnight_and_after_a_crash(tmp_path, offering):
    clocks = [Clock(tmp_path, name=name) for name in ("north", "south")]
    with LinkedSites(tmp_path) as sites:
        midnight = 86_400 - int(time.time()) % 86_400
        sites.north.environment, sites.south.environment = (clock.environment for clock in clocks)
        clocks[0].set(midnight - 25)
        clocks[1].set(midnight)
        south, north = sites.lend(**offering("m"))
        north.await_state("running")
        assert north.ask().status_code == 200
        wait_for("the record", lambda: table(north, "south:lab", "received"), SECONDS)
        clocks[0].set(midnight)
        # Only the south has a record of this one, and it cannot call the north.
        with north.client.stream("POST", CHAT, json={"model": "m", **ENDLESS}) as stream:
            lines = stream.iter_lines()
            next(lines)
            north.kill()
        north.start()

        def mirrored_requests() -> int:
            rows = table(south, "north:lab", "served")
            return sum(row["requests"] for row in rows) if rows == table(north, "south:lab", "received") else 0

        wait_for("agreement", lambda: mirrored_requests() == 2, SECONDS)
        assert {entry["peer"] for entry in north.read("/mesh/usage/statements")["statements"]} == {"south:lab/n1"}
        assert [node.read("/mesh/usage/disputes")["disputes"] for node in (north, south)] == [[], []]
