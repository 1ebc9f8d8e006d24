"""A batch's line fails only through its own fault."""

import json
import threading

import pytest

from testkit.inference.server_stand_in import CRASH, completion
from testkit.processes import wait_for
from testkit.rigs.fixed_sites import Batch, FixedSites, metric, prompt_of
from testkit.rigs.harness import run
from testkit.rigs.job_sites import OPERATOR, SECONDS
from testkit.rigs.nodes import TOKENS

PROMPTS = [f"Line {number}." for number in range(40)]
#: `LineFailures.maxAttempts`.
MAX_ATTEMPTS = 6


@pytest.fixture
def sites(tmp_path):
    with FixedSites(tmp_path, 1, slots=4) as sites:
        yield sites


def start_held_batch(sites):
    """Returns a batch whose first lines are at the server, and the event that lets the server answer."""
    released = threading.Event()

    def hold(handler, _):
        released.wait(SECONDS)
        handler.answer(*((200, completion()) if handler.owner.is_ready else (500, CRASH)))
    sites.script(hold)
    batch = Batch(sites.entry, PROMPTS)
    wait_for("lines run", lambda: sites.servers[0].generated, SECONDS)
    return batch, released


def test_a_batch_waits_for_a_killed_node_and_says_why(sites):
    batch, released = start_held_batch(sites)
    sites.serving[0].kill()
    released.set()
    batch.await_wait("outage")
    wait_for("the node is given up", lambda: "no site" in batch.await_wait("outage")["message"], SECONDS)
    status = run("batch", "status", batch.id, "--node", sites.entry.api, token=TOKENS["user"])
    assert "waiting: no site" in status.stdout, status.stderr
    sites.serving[0].start()
    assert batch.await_errors() == {} and batch.read()["mesh"]["waiting"] is None


def test_a_batch_waits_for_its_server_and_makes_one_event(sites):
    batch, released = start_held_batch(sites)
    with sites.entry.client.stream("GET", "/mesh/events", headers=OPERATOR) as stream:
        sites.servers[0].is_ready = False
        released.set()
        batch.await_wait("outage")
        # More than the five seconds between the events of a batch that progresses.
        polls = sites.servers[0].polls
        wait_for("40 health checks", lambda: sites.servers[0].polls >= polls + 40, SECONDS)
        sites.servers[0].is_ready = True
        assert batch.await_errors() == {}
        waits = []
        for line in stream.iter_lines():
            event = json.loads(line.removeprefix("data: ")) if line.startswith("data: ") else {}
            if event.get("state") == "completed":
                break
            waits.append(event.get("waiting"))
    assert waits.count("outage") == 1


def test_a_batch_outlasts_a_server_that_fails_everything_but_its_health_check(sites):
    sites.script(lambda handler, _: handler.answer(500, CRASH))
    batch = Batch(sites.entry, PROMPTS)
    batch.await_wait("server_errors")
    wait_for("lines were tried again",
             lambda: metric(sites.entry, "meshnode_batch_retries_total") > len(PROMPTS), SECONDS)
    sites.script(None)
    assert batch.await_errors() == {}


def test_a_line_that_fails_by_itself_has_six_attempts_at_all_servers(tmp_path):
    def fail_one(handler, body):
        handler.answer(*((500, CRASH) if prompt_of(body) == PROMPTS[3] else (200, completion())))

    with FixedSites(tmp_path, 3, 3) as sites:
        sites.script(fail_one)
        errors = Batch(sites.entry, PROMPTS).await_errors()
        assert list(errors) == [PROMPTS[3]] and "EngineCore" in json.dumps(errors)
        assert sites.runs(PROMPTS[3]) == MAX_ATTEMPTS
