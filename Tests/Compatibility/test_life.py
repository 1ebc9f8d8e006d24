"""Sites come and go. `-m long --life-seed N` repeats one of the long walks."""

import random

import pytest
from life import Walk

from testkit.processes import wait_for
from testkit.rigs.lab import SECONDS
from testkit.rigs.labs import Labs

#: The first release with `meshnode share`.
RELEASE = "28bc51b4"
LONG_WALKS = 20


def pytest_generate_tests(metafunc):
    if "seed" in metafunc.fixturenames:
        metafunc.parametrize("seed", metafunc.config.option.life_seed or [None] * LONG_WALKS)


@pytest.fixture
def labs(tmp_path):
    with Labs(tmp_path) as labs:
        yield labs.all


def test_a_short_walk(labs, released_programs):
    walk = Walk(labs, released_programs[RELEASE], seed=1)
    for _ in range(12):
        walk.step()


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_long_walk(labs, released_programs, seed):
    if seed is None:
        seed = random.randrange(1 << 32)
    print(f"--life-seed {seed}")
    walk = Walk(labs, released_programs[RELEASE], seed)
    for _ in range(25):
        walk.step()


def test_a_node_that_joined_with_the_release_leaves(labs, released_programs):
    host, guest, _ = labs
    host.share()
    guest.program = released_programs[RELEASE]
    guest.share()
    own = guest.federation
    before = guest.settings.read_text()
    guest.join(host)
    guest.restart()

    # The new program is installed, but the old one still runs.
    guest.program = host.program
    guest.run("hostname", "llm.example.org")
    assert "it must restart" in guest.run("federation", "leave")
    guest.use_model_of(host)
    guest.restart()

    wait_for("the node tells the others", lambda: host.read("/mesh/federation")["revocations"], SECONDS)
    assert guest.federation == own
    assert (guest.shared / "node.json5.before-join").read_text() == before
    host.join(guest)
    host.use_model_of(guest)
