"""A site that lends its server: its reserve, the weights of the others, and its announced maintenance."""

import contextlib
import os
import subprocess

import pytest

from testkit.processes import free_port, wait_for
from testkit.rigs.job_sites import OPERATOR, SECONDS, SERVER, Federation, Traffic

KEY = {"VLLM_API_KEY": "key-of-the-server"}


def entry(port, slots, **more):
    backend = {"kind": "openai", "url": f"http://127.0.0.1:{port}/v1", "slots": slots, "keyEnvironment": "VLLM_API_KEY"}
    return {"id": "m", "capabilities": ["chat"], "backend": backend, **more}


@contextlib.contextmanager
def server(label, port=None):
    port = port or free_port()
    with subprocess.Popen([*SERVER, str(port), "--label", label], env={**os.environ, **KEY}) as process:
        try:
            yield port
        finally:
            process.kill()


def load(node):
    [model] = [model for site in node.read("/mesh/load")["sites"] if site["site"] == node.settings["site"]
               for model in site["models"]]
    return model


def test_guests_never_hold_the_reserve(tmp_path):
    with server("a") as port, Federation(tmp_path, KEY, [entry(port, 4, admission={"reserve": 0.5})], [], []) as sites:
        sites.b.await_state("running")
        with contextlib.ExitStack() as streams:
            endless = {"model": "m", "messages": [{"role": "user", "content": "Go on."}], "stream": True,
                       "max_tokens": 20_000}
            for _ in range(2):
                streams.enter_context(sites.b.client.stream("POST", "/v1/chat/completions", json=endless))
            assert sites.c.ask(headers={"Mesh-Deadline": "2"}).status_code in (503, 504)
            assert load(sites.a)["running"] == 2
            for _ in range(2):
                stream = streams.enter_context(sites.a.client.stream("POST", "/v1/chat/completions", json=endless))
                assert stream.status_code == 200
            assert load(sites.a)["running"] == 4
        assert sites.c.ask().status_code == 200


@pytest.mark.parametrize("kind", ["sites", "projects"])
def test_saturated_shares_follow_the_weights_and_an_unused_share_goes_to_the_other(tmp_path, kind):
    weights = {"sites": {"b": 3, "c": 1}} if kind == "sites" else {"projects": {"large": 3, "small": 1}}
    projects = {name: {"users": ["static:user"]} for name in ("large", "small")}
    with server("a") as port, Federation(tmp_path, KEY, [entry(port, 2, admission={"weights": weights})], [], [],
                                         projects=projects) as sites:
        for node in sites.nodes:
            node.await_state("running")
        nodes = (sites.b, sites.c) if kind == "sites" else (sites.a, sites.a)
        large, small = (Traffic(node, tokens=2, headers={"OpenAI-Project": name})
                        for node, name in zip(nodes, projects, strict=True))
        with small.clients(12):
            with large.clients(24):
                wait_for("both queue", lambda: large.served["a"] >= 24, SECONDS)
                before = large.served["a"], small.served["a"]
                wait_for("many are served", lambda: large.served["a"] + small.served["a"] >= sum(before) + 300, SECONDS)
                shares = large.served["a"] - before[0], small.served["a"] - before[1]
            assert shares[0] / sum(shares) == pytest.approx(0.75, rel=0.05)
            wait_for("the other has every slot", lambda: load(sites.a)["running"] == 2, SECONDS)
        assert large.failures == small.failures == []


def test_maintenance_is_seen_ahead_survives_a_restart_and_begins_and_ends_by_itself(tmp_path):
    def announced(node):
        return node.client.get("/v1/models").json()["data"][0]["sites"][0].get("maintenance")

    with server("a") as port, Federation(tmp_path, KEY, [entry(port, 4)], [], []) as sites:
        sites.b.await_state("running")
        times = {"from": "2099-01-12T12:00:00Z", "until": "2099-01-12T18:00:00Z"}
        result = sites.a.command("drain", "--from", "2099-01-12T06:00:00-06:00", "--until", times["until"])
        words = f"maintenance from {times['from']} until {times['until']}"
        assert words in result.stdout, result.stderr
        wait_for("other sites' users see it", lambda: announced(sites.b) == times, SECONDS)
        assert f"a: {words}" in sites.b.command("models").stdout
        assert f"a/n1: {words}" in sites.b.command("status").stdout
        assert sites.b.ask().status_code == 200
        sites.a.kill()
        sites.a.start()
        wait_for("it is restored", lambda: sites.a.read("/mesh/drain").get("maintenance") == times, SECONDS)
        assert not sites.a.read("/mesh/drain")["draining"]

        assert sites.a.command("drain", "--from", "1s", "--until", "1h").returncode == 0
        wait_for("it begins", lambda: "draining" in sites.b.ask().text, SECONDS)
        assert sites.a.command("drain", "--until", "2s").returncode == 0
        wait_for("it ends", lambda: sites.b.ask().status_code == 200 and announced(sites.b) is None, SECONDS)

        for arguments, reason in [(["--from", "tomorrow"], "from is tomorrow"),
                                  (["--from", "2h", "--until", "1h"], "later"),
                                  (["--until", "2020-01-01T00:00:00Z"], "later"),
                                  (["--from", "1h", "--wait"], "both")]:
            result = sites.a.command("drain", *arguments)
            assert result.returncode != 0 and reason in result.stderr
        assert sites.a.client.post("/mesh/maintenance", json={}).status_code == 403
        assert sites.a.client.post("/mesh/maintenance", json=[], headers=OPERATOR).status_code == 400


def test_a_site_without_a_planner_is_asked_to_start_when_the_only_server_stays_full(tmp_path):
    asked, spare = tmp_path / "asked", free_port()
    start = {"command": ["touch", str(asked)], "sites": ["a"]}
    with server("a") as port, Federation(tmp_path, KEY, [entry(port, 2)], [entry(spare, 4, start=start)], []) as sites:
        wait_for("a runs it", lambda: load(sites.a)["state"] == "running", SECONDS)
        traffic = Traffic(sites.a, tokens=10)
        with traffic.clients(4):
            wait_for("b is asked", asked.exists, 2 * SECONDS)
            with server("b", spare), contextlib.ExitStack() as undo:
                traffic.await_answer_of("b")
                failures = list(traffic.failures)
                undo.callback(sites.b.command, "drain", "--wait")
        assert failures == []
