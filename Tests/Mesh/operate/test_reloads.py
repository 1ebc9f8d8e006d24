"""A reload disturbs no request that runs or is queued, whichever settings change. Nor does a stop."""

import concurrent.futures
import contextlib
import copy
import json
import os
import threading

import pytest
from jobs.test_attachment import running, write_script
from jobs.test_pbs import pbs  # noqa: F401 - a fixture

from testkit.inference.server_stand_in import completion
from testkit.processes import wait_for, wait_until_gone
from testkit.rigs.fixed_sites import FixedSites, fixed_model, metric
from testkit.rigs.job_sites import SECONDS, SERVER, Sites, Traffic, model


@pytest.mark.parametrize("servers", [1, 2])
def test_requests_at_fixed_servers_outlast_each_change(tmp_path, servers):
    with FixedSites(tmp_path, servers, slots=1) as sites, concurrent.futures.ThreadPoolExecutor(servers + 1) as threads:
        [node] = sites.serving
        released = threading.Event()
        sites.script(lambda handler, _: released.wait(SECONDS) and handler.answer(200, completion()))
        asked = [threads.submit(sites.entry.ask, f"Question {number}.") for number in range(servers + 1)]
        wait_for("one is queued", lambda: metric(node, "meshnode_admission_waiting") == 1, SECONDS)
        old = list(sites.servers)
        for models in ([fixed_model(old, 4)], [{**fixed_model(old, 4), "admission": {"reserve": 0.5}}],
                       [fixed_model(sites.add_servers(1), 4)], []):
            node.reload(models=models)
        released.set()
        assert [future.result().status_code for future in asked] == [200] * len(asked)
        assert sum(len(server.generated) for server in old) == len(asked)


@contextlib.contextmanager
def open_stream(node):
    """Yields a function that reads the rest of a stream of 20 s, and returns whether it was whole."""
    tokens = 400
    body = {"model": "m", "messages": [{"role": "user", "content": "Hello."}], "max_tokens": tokens, "stream": True}
    with node.client.stream("POST", "/v1/chat/completions", json=body) as response:
        def is_whole():
            text = response.read().decode()
            return text.count('"content"') == tokens and text.endswith("data: [DONE]\n\n")
        yield is_whole


@pytest.mark.parametrize("change", [
    {"slots": 8}, {"slots": 8, "command": [*SERVER, "{socket}", "--label", "new"]}, {"scheduler": "none"}, None,
], ids=["slots", "slots and command", "scheduler", "no model"])
def test_a_stream_at_a_job_outlasts_a_change(tmp_path, pbs, change):  # noqa: F811
    entry = model(scheduler="pbs", servers={"min": 1, "max": 1} if change and "slots" in change else {})
    with Sites(tmp_path, [entry], {"PATH": f"{pbs}:{os.environ['PATH']}"}) as sites:
        assert sites.entry.ask().status_code == 200
        changed = copy.deepcopy(entry)
        changed["backend"].update(change or {})
        with open_stream(sites.entry) as is_whole:
            sites.gpu.reload(models=[changed] if change else [])
            if change and "slots" in change:
                assert sites.entry.ask().status_code == 200
            assert is_whole()
        if change != {"slots": 8}:
            wait_until_gone([json.loads((pbs / "1.json").read_text())["pid"]], SECONDS)


def test_no_request_is_refused_while_a_job_moves_to_new_pools(tmp_path):
    with Sites(tmp_path, [model(scheduler="none")]) as sites, running(write_script(sites)):
        sites.entry.await_state("running")
        with Traffic(sites.entry, tokens=1).clients(2) as far, Traffic(sites.gpu, tokens=1).clients(2) as near:
            for slots in range(5, 25):
                sites.gpu.reload(models=[model(scheduler="none", slots=slots)])
                far.await_answer_of("server")
        assert far.failures + near.failures == []


def test_a_node_that_stops_lets_a_job_finish_a_silent_request(tmp_path):
    settings = {"timeouts": {"drainSeconds": SECONDS}, "health": {"intervalSeconds": 0.2}}
    with Sites(tmp_path, [model(scheduler="none")], **settings) as sites, running(write_script(sites)):
        sites.entry.await_state("running")
        with concurrent.futures.ThreadPoolExecutor(1) as threads:
            # Longer than a job may be silent, which it is once the node has closed its ports.
            asked = threads.submit(sites.gpu.ask, "sleep 18")
            wait_for("it runs", lambda: metric(sites.gpu, "meshnode_pool_server_running") == 1, SECONDS)
            sites.gpu.process.terminate()
            assert asked.result().status_code == 200
