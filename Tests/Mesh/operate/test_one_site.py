"""Three replicas answer as one node does, whichever of them is called."""

import contextlib
import difflib
import json
import random

import pytest

from testkit.clients.tables import repeat
from testkit.inference.server_stand_in import StandIn
from testkit.processes import TimedOut, wait_for
from testkit.rigs.histories import LAGGING, Visitor, history
from testkit.rigs.job_sites import SECONDS
from testkit.rigs.lone_node import entry
from testkit.rigs.replicas import Replicas

SETTINGS = {
    "keys": {"perUser": 4},
    "quotas": [{"name": "budget", "each": "user", "users": ["ada", "bo", "cy"], "tokensPerMonth": 400}],
    "responses": {"store": True},
    "receipts": {"sampledShare": 1},
    "timeouts": {"drainSeconds": 1},
}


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
        wait_for("both have written it", agree, 5) if step in LAGGING else agree()
    print(step.__name__, str(answers[0])[:300])
    lines = [json.dumps(answer, indent=1).splitlines() for answer in answers]
    assert lines[0] == lines[1], "\n".join([step.__name__, *difflib.unified_diff(*lines, "one", "three", lineterm="")])


@pytest.mark.parametrize("seed", range(1, 5))
def test_a_random_history(tmp_path, seed):
    with site_of(1, tmp_path / "one", siteSecretFile=None) as alone, site_of(3, tmp_path / "three") as replicas:
        one, three = Visitor(alone.nodes, seed), Visitor(replicas.nodes, seed)
        for step, choices in history(seed, rounds=3):
            expect_equal(step, choices, one, three)
