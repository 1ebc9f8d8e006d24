"""A server that answers 429 beyond a limit of its own, and one that swaps its models."""

import concurrent.futures
import contextlib
import threading

import pytest

from testkit.inference.server_stand_in import NAME, StandIn, completion
from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Federation
from testkit.rigs.lone_node import entry, lone_node

LIMIT = 3
BURST = 12


class Limited(StandIn):
    """Holds the requests that it takes until `released` is set."""

    def __init__(self):
        super().__init__()
        self.room = threading.Semaphore(LIMIT)
        self.refusals = 0
        self.script = self.admit

    def admit(self, handler, _):
        if not self.room.acquire(blocking=False):
            self.refusals += 1
            return handler.refuse(429, "Too many requests")
        self.released.wait(SECONDS)
        self.room.release()
        return handler.answer(200, completion())


@pytest.mark.parametrize(("server_count", "entry_site"), [(1, "b"), (1, "a"), (2, "b")])
def test_requests_beyond_a_servers_limit_wait_at_the_node(tmp_path, server_count, entry_site):
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(contextlib.closing(Limited())) for _ in range(server_count)]
        backend = {"kind": "openai", "urls": [server.url for server in servers], "upstreamModel": NAME}
        sites = stack.enter_context(Federation(tmp_path, {}, [], [{"id": "m", "backend": backend}], []))
        node = getattr(sites, entry_site)
        node.await_state("running", "m")
        clients = stack.enter_context(concurrent.futures.ThreadPoolExecutor(BURST))
        answers = [clients.submit(node.ask, name="m") for _ in range(BURST)]

        def waiting():
            models = [model for site in sites.b.read("/mesh/topology")["sites"] for model in site["models"]]
            return sum(model["waiting"] for model in models)

        wait_for("a queue", lambda: waiting() == BURST - LIMIT * server_count, SECONDS)
        for server in servers:
            server.released.set()
        assert [answer.result().status_code for answer in answers] == [200] * BURST
        assert sum(server.refusals for server in servers) > 0


def test_a_request_that_is_refused_alone_is_sent_twice_at_most(tmp_path):
    with lone_node(tmp_path) as node:
        node.server.script = lambda handler, _: handler.refuse(429, "Slow down")
        node.await_state("running")
        answer = node.ask()
        assert answer.status_code == 429 and "Slow down" in answer.text
        assert len(node.server.generated) <= 3


def test_llama_swap_loads_only_what_is_asked_for(tmp_path):
    def card(name, state, kind="model"):
        return {"id": name, "owned_by": "llama-swap", "status": {"value": state}, "meta": {"llamaswap": {"type": kind}}}

    with contextlib.closing(StandIn()) as swap:
        swap.cards = [card("hot", "loaded"), card("cold", "unloaded"), card("far/away", "unloaded", "peer")]
        with lone_node(tmp_path, models=[{"discover": "*", "backend": {"kind": "openai", "url": swap.url}}]) as node:
            node.await_state("running", "hot")
            node.await_state("stopped", "cold")
            assert swap.fetched_paths == {"/v1/models"} and not swap.probes
            assert node.ask(name="cold").is_success
            assert "/upstream/cold/v1/models" in swap.fetched_paths
            assert [model["id"] for model in node.read("/v1/models")["data"]] == ["cold", "hot"]


def test_a_remote_server_with_a_key_may_sleep(tmp_path):
    with contextlib.closing(StandIn()) as remote, lone_node(tmp_path, environment={"KEY": "made-up-key"}) as node:
        sleeper = entry(remote, "remote")
        sleeper["backend"] |= {"keyEnvironment": "KEY", "path": "peer"}
        node.configure(models=[entry(node.server), sleeper])
        node.await_state("running", "remote")

        def is_left_alone():
            before, others = remote.polls, node.server.polls
            wait_for("polls of an ordinary server", lambda: node.server.polls > others + 15, SECONDS)
            return remote.polls == before

        wait_for("no more polls", is_left_alone, SECONDS)
        polls = remote.polls
        assert node.ask(name="remote").is_success
        wait_for("a poll", lambda: remote.polls > polls, SECONDS)
        wait_for("no more polls", is_left_alone, SECONDS)
