"""Three replicas answer as one node does, whichever of them is called."""

import concurrent.futures
import contextlib
import difflib
import json
import random
import re

import httpx
import pytest

from testkit.clients.tables import repeat
from testkit.inference.server_stand_in import StandIn
from testkit.manual.pages import PAGES
from testkit.processes import TimedOut, wait_for
from testkit.rigs.histories import LAGGING, READING, Visitor, history
from testkit.rigs.job_sites import OPERATOR, SECONDS
from testkit.rigs.lone_node import entry
from testkit.rigs.replicas import Replicas, stop

SETTINGS = {
    "keys": {"perUser": 4},
    "quotas": [{"name": "budget", "each": "user", "users": ["ada", "bo", "cy"], "tokensPerMonth": 120}],
    "responses": {"store": True},
    "receipts": {"sampledShare": 1},
    "timeouts": {"drainSeconds": 1},
}
#: The routes that no history calls. A new route must be called, or be named here.
NOT_CALLED = [
    # They answer from the settings and the catalog.
    r"GET /(v1/(models.*|codex/models|projects|policy)|\.well-known/.*|openapi.json|page(/files/.*|/site|/setup)?)",
    r"GET /mesh/(policy|issuers|console.*|topology|catalog|load|route)",
    # They take the way of a chat completion.
    r"POST /(v1/(completions|embeddings|messages|messages/count_tokens|audio/.*|images/.*|tasks))",
    r"POST /(v1/responses/(input_tokens|compact)|classify|pooling|openai/.*)",
    r"POST /(v[12]/)?(rerank|score|tokenize|detokenize)",
    # These need a scheduler, Globus or an identity provider, and have tests of their own.
    r"\w+ /(resource_server|federated|deployments|login).*",
    r"\w+ /mesh/(jobs.*|pin|stop|variant)",
    # They concern the node that is called.
    r"GET /(healthz?|readyz|metrics|page/certificate|mesh/health)",
]


def is_nodes_own(route):
    """Whether the manual says so."""
    row = re.search(r"\| (.*) \| Each node has its own", PAGES["docs/serve/replicas.md"].text)[1]
    return any(route.split()[1].startswith(f"/mesh/{name}") for name in re.findall(r"`(.*?)`", row))


@contextlib.contextmanager
def site_of(count, folder, **changes):
    folder.mkdir()
    with contextlib.closing(StandIn()) as server:
        server.script = repeat
        with Replicas(folder, count, models=[entry(server)], **SETTINGS | changes) as site:
            yield site


def expect_equal(step, seed, one, three):
    answers = []

    def agree():
        answers[:] = [step(visitor, random.Random(seed)) for visitor in (one, three)]
        return answers[0] == answers[1]

    with contextlib.suppress(TimedOut):
        wait_for("both have written it", agree, SECONDS / 3) if step in LAGGING else agree()
    print(step.__name__, str(answers[0])[:300])
    lines = [json.dumps(answer, indent=1).splitlines() for answer in answers]
    assert lines[0] == lines[1], "\n".join([step.__name__, *difflib.unified_diff(*lines, "one", "three", lineterm="")])


@pytest.mark.parametrize("seed", [1, 2, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(3, 21))])
def test_a_random_history(tmp_path, seed):
    with site_of(1, tmp_path / "one", siteSecretFile=None) as alone, site_of(3, tmp_path / "three") as replicas:
        one, three = Visitor(alone.nodes, seed), Visitor(replicas.nodes, seed)
        for step, choices in history(seed, rounds=3):
            expect_equal(step, choices, one, three)

        paths = alone.nodes[0].read("/openapi.json")["paths"]
        left = {f"{method.upper()} {path}" for path in paths for method in paths[path]} - three.called
        known = re.compile("|".join(NOT_CALLED))
        assert sorted(route for route in left if not known.fullmatch(route) and not is_nodes_own(route)) == []


class EarlyVisitor(Visitor):
    """Tries without a pause, until the node listens."""

    def call(self, *arguments, **options):
        for _ in range(1_000_000):
            with contextlib.suppress(httpx.ConnectError):
                return super().call(*arguments, **options)
        raise AssertionError("the node does not start")


def test_the_first_answers_after_a_start_are_complete(tmp_path):
    """The replica has its own large state, and has missed as much of the other's."""

    def fill(node, first_name):
        visitor.nodes = [node]
        chance = random.Random(1)
        for number in range(first_name, first_name + 200):
            node.client.post(
                "/mesh/users", json={"name": f"p{number}", "key": True}, headers=OPERATOR
            ).raise_for_status()
        for step in [Visitor.upload, Visitor.run_table, Visitor.run_messages, Visitor.respond, Visitor.chat] * 20:
            step(visitor, chance)

    def read_all():
        with concurrent.futures.ThreadPoolExecutor(len(READING)) as clients:
            return list(clients.map(lambda step: step(visitor, random.Random(1)), READING))

    with site_of(2, tmp_path / "site") as site, concurrent.futures.ThreadPoolExecutor() as operator:
        first, second = site.nodes
        visitor = EarlyVisitor([], 1)
        fill(second, 0)
        stop(second)
        visitor.made.clear()
        fill(first, 1000)
        # It writes all that it has when it stops.
        stop(first)
        first.start()
        visitor.nodes = [second]
        started = operator.submit(second.start)
        early = read_all()
        started.result()
        site.await_agreement()
        visitor.nodes = [first]
        assert early == read_all()
