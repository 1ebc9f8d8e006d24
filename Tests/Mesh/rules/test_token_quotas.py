"""Quotas for agents and allocations: cached tokens may count less, and a limit may hold for a month."""

import calendar
import contextlib
import datetime
import functools
import json
import pathlib
import time

import pytest

from testkit.certificates import DAY, Authority
from testkit.inference.server_stand_in import StandIn, chunk, completion
from testkit.processes import TimedOut, wait_for
from testkit.rigs.job_sites import SECONDS, Federation
from testkit.rigs.lone_node import entry, lone_node
from testkit.rigs.sites import Clock

DAY_SECONDS = 86_400


def report(server, prompt, output=0, cached=0):
    usage = {"prompt_tokens": prompt, "completion_tokens": output, "prompt_tokens_details": {"cached_tokens": cached}}

    def script(handler, body):
        if body.get("stream"):
            handler.events([chunk("One", "stop"), {"choices": [], "usage": usage}, "[DONE]"])
        else:
            handler.answer(200, completion(usage=usage))

    server.script = script


def await_remaining(node, *amounts):
    def remaining():
        return tuple(quota["remaining"] for quota in node.client.get("/v1/quotas").json()["quotas"])

    with contextlib.suppress(TimedOut):
        wait_for("the tokens are counted", lambda: remaining() == amounts, SECONDS)
    assert remaining() == amounts


@pytest.fixture
def server():
    with contextlib.closing(StandIn()) as running:
        yield running


@pytest.fixture
def clock(tmp_path, monkeypatch):
    """It shows noon of next month's 10th."""
    monkeypatch.setattr(Authority, "issue", functools.partialmethod(Authority.issue, ends_in=200 * DAY))
    monkeypatch.setattr(Federation, "certificate_life", 200 * DAY)
    today = datetime.datetime.now(datetime.UTC)
    start = (today.replace(day=1) + 32 * DAY).replace(day=10, hour=12)
    ahead = int(start.timestamp() - time.time())
    shifted = Clock(tmp_path, ahead)
    shifted.days_in_month = calendar.monthrange(start.year, start.month)[1]
    shifted.go_to_day = lambda day: shifted.set(ahead + (day - 10) * DAY_SECONDS)
    return shifted


@pytest.mark.parametrize("route", ["chat", "stream", "messages", "responses"])
def test_cached_tokens_count_by_each_rules_weight(tmp_path, server, route):
    rules = [
        {"name": "agents", "each": "user", "tokensPerMonth": 10_000, "cachedTokenWeight": 0.1},
        {"name": "whole", "each": "user", "tokensPerMonth": 10_000},
    ]
    report(server, prompt=1000, output=20, cached=900)
    with Federation(tmp_path, None, [entry(server)], [], [], quotas=rules) as sites:
        sites.b.await_state("running")
        if route in ("chat", "stream"):
            sites.b.ask(stream=route == "stream").raise_for_status()
        else:
            turns = [{"role": "user", "content": "Hi."}]
            body = {"messages": turns, "max_tokens": 8} if route == "messages" else {"input": turns}
            sites.b.client.post(f"/v1/{route}", json={"model": "m", "stream": True, **body}).raise_for_status()
        await_remaining(sites.b, 10_000 - 210, 10_000 - 1020)
        assert [quota["cachedTokenWeight"] for quota in sites.b.client.get("/v1/quotas").json()["quotas"]] == [0.1, 1]


@pytest.mark.parametrize(("cached", "counted"), [(5000, 20), (-5, 1020), (None, 1020), ("many", 1020)])
def test_a_wrong_number_of_cached_tokens_gives_nothing_back(tmp_path, server, cached, counted):
    rule = {"name": "r", "each": "user", "tokensPerMonth": 10_000, "cachedTokenWeight": 0}
    report(server, prompt=1000, output=20, cached=cached)
    with lone_node(tmp_path, models=[entry(server)], quotas=[rule]) as node:
        node.await_state("running")
        node.ask().raise_for_status()
        await_remaining(node, 10_000 - counted)


def test_a_month_outlasts_days_and_restarts_and_then_begins_anew(tmp_path, server, clock):
    rule = {"name": "allocation", "each": "user", "tokensPerMonth": 1000, "shared": False}
    report(server, prompt=500)
    with lone_node(tmp_path, environment=clock.environment, models=[entry(server)], quotas=[rule]) as node:
        node.await_state("running")
        node.ask().raise_for_status()
        await_remaining(node, 500)
        clock.go_to_day(20)
        node.restart()
        node.await_state("running")
        node.ask().raise_for_status()
        await_remaining(node, 0)
        refused = node.ask()
        assert (refused.status_code, refused.json()["error"]["code"]) == (429, "insufficient_quota")
        assert "1000 tokens a month" in refused.text
        assert int(refused.headers["Retry-After"]) // DAY_SECONDS == clock.days_in_month - 20
        clock.go_to_day(clock.days_in_month + 1)
        assert node.ask().status_code == 200


def is_counted_by_all(node):
    file = pathlib.Path(node.settings["stateDirectory"]) / "quotas.json"
    return sum(member["countsUs"] for member in json.loads(file.read_text())["members"]) == 2


def test_nodes_share_a_month(tmp_path, server, clock):
    rule = {"name": "allocation", "each": "user", "tokensPerMonth": 3000, "shared": True}
    report(server, prompt=100)

    def spend(node, count):
        assert [node.ask().status_code for _ in range(count)] == [200] * count

    with Federation(tmp_path, clock.environment, [entry(server)], [], [], quotas=[rule]) as sites:
        for node in sites.nodes:
            wait_for("all count the node", lambda node=node: is_counted_by_all(node), SECONDS)
        # More than a node's own share.
        spend(sites.b, 12)
        await_remaining(sites.c, 1800)

        clock.go_to_day(11)
        sites.b.process.terminate()
        sites.b.process.wait(SECONDS)
        sites.b.start()
        sites.b.await_state("running")
        await_remaining(sites.a, 1800)
        spend(sites.c, 12)
        # The rest is the share of the restarted node. It lends that once the others have noticed its return.
        statuses = []
        wait_for("it lends", lambda: statuses.append(sites.c.ask().status_code) or statuses[-1] != 429, SECONDS)
        assert statuses[-1] == 200
        spend(sites.c, 2)

        clock.go_to_day(25)
        await_remaining(sites.b, 300)
        granted = [node.ask().status_code for _ in range(3) for node in sites.nodes].count(200)
        # A request is counted in full only when it has ended, so each node may overdraw by one.
        assert 3 <= granted <= 3 + len(sites.nodes)
        assert all("3000 tokens a month" in node.ask().text for node in sites.nodes)

        clock.go_to_day(clock.days_in_month + 1)
        spend(sites.b, 12)
