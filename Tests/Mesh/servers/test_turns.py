"""Turns at a stand-in for Ollama that has room for one model. Tests/Servers has the real servers."""

import concurrent.futures
import contextlib
import threading

import pytest

from testkit.inference.server_stand_in import NAME, StandIn, completion
from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Sites


@pytest.fixture
def ollama():
    with contextlib.closing(StandIn("ollama")) as server:
        server.cards += [{"id": "other:latest"}, {"id": "third:latest"}]
        yield server


@pytest.fixture
def sites(tmp_path, ollama):
    with Sites(tmp_path, []) as sites:
        sites.gpu.reload(models=[
            {"id": name, "backend": {"kind": "openai", "url": ollama.url}} for name in (NAME, "other", "third")])
        sites.entry.await_state("running", NAME)
        assert sites.entry.await_state("stopped", "other")["stateReason"] == "it is not loaded"
        yield sites


def test_a_model_is_loaded_once_the_others_requests_have_ended(sites, ollama):
    # The first swap shows that only one fits.
    assert sites.gpu.ask(name="other").status_code == 200
    sites.gpu.await_state("stopped", NAME)
    may_answer = threading.Event()
    ollama.script = lambda handler, _: may_answer.wait(SECONDS) and handler.answer(200, completion())
    with concurrent.futures.ThreadPoolExecutor() as users:
        first = users.submit(sites.gpu.ask, name="other")
        wait_for("it runs", lambda: len(ollama.generated) == 2, SECONDS)
        waiting = [users.submit(sites.gpu.ask, name=NAME) for _ in range(3)]
        sites.gpu.await_state("stopped", "other")
        assert ollama.loads[1:] == ["other:latest"]
        may_answer.set()
        assert [request.result().status_code for request in (first, *waiting)] == [200] * 4
    assert ollama.loads[1:] == ["other:latest", f"{NAME}:latest"]
    refused = sites.entry.ask(name="third")
    assert refused.status_code == 503 and "in use by the site's own users" in refused.text


def test_a_server_that_keeps_no_idle_model_answers_other_sites(sites, ollama):
    ollama.keeps_models = False
    assert sites.entry.ask(name="other").status_code == 200
    assert ollama.loads[1:] == ["other:latest"]


def test_a_pin_survives_a_restart(sites, ollama):
    assert sites.gpu.command("pin", "other").returncode == 0
    sites.gpu.await_state("running", "other")
    sites.gpu.kill()
    ollama.loads.append("third:latest")
    sites.gpu.start()
    wait_for("it is loaded again", lambda: ollama.loads[-1] == "other:latest", SECONDS)
