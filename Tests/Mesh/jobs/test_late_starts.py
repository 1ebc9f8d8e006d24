"""Starts that take longer than users were told. The limits are real minutes, so all cases share one wait."""

import concurrent.futures
import contextlib
import itertools
import os
import signal
import subprocess
import threading

import pytest

from testkit.processes import free_port, wait_for
from testkit.rigs.facility import Facility, await_finding, fallible_tenant, findings, refusal
from testkit.rigs.job_sites import OPERATOR, SECONDS, SERVER, model


@contextlib.contextmanager
def impatient_user(node, name):
    """Asks every second, and yields the list of the errors that it has read. An answer adds an empty one."""
    messages = []
    leaves = threading.Event()

    def keep_asking():
        while not leaves.wait(1):
            messages.append(refusal(node, name, 2))

    with concurrent.futures.ThreadPoolExecutor() as pool:
        asking = pool.submit(keep_asking)
        try:
            yield messages
        finally:
            leaves.set()
        asking.result()


def awaited_models(node):
    return {finding["model"] for finding in node.read("/mesh/health")["findings"] if finding["name"] == "wait"}


def assert_stays_late(messages):
    late = list(itertools.dropwhile(lambda message: "it is late" not in message, messages))
    assert late and not any("expected in" in message for message in late), messages


def check_hung_load(sites):
    sites.answer("small")
    assert refusal(sites.gpu, "hung", 2)
    wait_for("it loads", lambda: sites.starts("hung"), SECONDS)
    with impatient_user(sites.gpu, "small") as messages:
        assert "small waits for its GPUs" in sites.await_problem("loading")["what"]
        wait_for("users read why", lambda: any("the load of hung is late" in text for text in messages), SECONDS)
        wait_for("an answer", lambda: "" in messages, SECONDS)
    assert_stays_late([message for message in messages if "waits for the GPUs of hung" in message])
    assert set(sites.running()) == {"small"}


def check_overdue_start(sites, messages):
    """Its users are at the site `entry`, so the other node knows of them only by that one's report."""
    wait_for("the finding", lambda: "late" in awaited_models(sites.gpu), 2 * SECONDS)
    assert_stays_late(messages)
    finding = await_finding(sites.entry, "users of late have waited")
    assert finding["site"] == "gpu" and 1 < finding["requests"] <= len(messages) + 1
    series = 'meshnode_finding{alert="usersWait",site="gpu",node="",model="late"} 1'
    wait_for("the alert", lambda: series in sites.gpu.client.get("/metrics", headers=OPERATOR).text, SECONDS)


def check_late_starts_beside_long_queue(folder):
    port = free_port()
    # Users are overdue after 100 s, before the start times out.
    late = {"id": "late", "start": {"command": ["true"], "sites": ["*"], "expectedSeconds": 40},
            "backend": {"kind": "openai", "url": f"http://127.0.0.1:{port}/v1", "keyEnvironment": "VLLM_API_KEY"}}
    hung = fallible_tenant(folder, "hung", 2)
    # Without an estimate, a load times out only after half an hour.
    del hung["start"]["expectedSeconds"]
    (folder / "hung.hangs").touch()
    models = [late, hung, fallible_tenant(folder, "small"), model("queued", options=["--partition=busy"])]
    with Facility(folder, models) as sites:
        sites.fill("busy")
        with impatient_user(sites.entry, "queued") as estimates, impatient_user(sites.entry, "late") as messages:
            check_hung_load(sites)
            check_overdue_start(sites, messages)
        assert "expected in" in estimates[-1]
        assert [finding for finding in findings(sites.entry) if finding.get("model") == "queued"] == []
        with subprocess.Popen([*SERVER, str(port), "--name", "late"], env={"VLLM_API_KEY": "key"}) as server:
            try:
                wait_for("no wait is reported", lambda: not awaited_models(sites.gpu), SECONDS)
                assert sites.entry.ask(name="late").status_code == 200
            finally:
                server.kill()


def check_server_that_freezes_while_it_drains(folder):
    request = {"model": "frozen", "messages": [{"role": "user", "content": "Hello."}], "stream": True,
               "max_tokens": 4000}
    with Facility(folder, [fallible_tenant(folder, name) for name in ("frozen", "next")], gpus=1) as sites:
        sites.answer("frozen")
        with (sites.gpu.client.stream("POST", "/v1/chat/completions", json=request) as stream,
              impatient_user(sites.gpu, "next") as messages):
            sites.gpu.await_jobs("draining", name="frozen")
            os.kill(sites.starts("frozen")[0]["pid"], signal.SIGSTOP)
            wait_for("the finding", lambda: "next" in awaited_models(sites.entry), 2 * SECONDS)
            wait_for("an answer", lambda: "" in messages, 2 * SECONDS)
            assert b'"error"' in stream.read()
        assert "has not answered for 120 s" in sites.gpu.log and set(sites.running()) == {"next"}
    assert_stays_late([message for message in messages if "waits for the GPUs of frozen" in message])


@pytest.mark.long
@pytest.mark.timeout(480)
def test_long_waits_are_reported_and_stuck_servers_make_room(tmp_path_factory):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        frozen = pool.submit(check_server_that_freezes_while_it_drains, tmp_path_factory.mktemp("frozen"))
        check_late_starts_beside_long_queue(tmp_path_factory.mktemp("late"))
        frozen.result()
