"""Sites come and go. `-m long --life-seed N` repeats one of the long walks."""

import pathlib
import random

import pytest
from life import Walk

from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM
from testkit.rigs.lab import SECONDS
from testkit.rigs.labs import Labs, SharingLab
from testkit.rigs.year import REACH, Year, advised, answers

#: The first release with `meshnode share`.
RELEASE = "28bc51b4"
LAST_WITH_FIXED_ADDRESSES = "5c14c2cd"
LONG_WALKS = 20
YEARS = 4


def pytest_generate_tests(metafunc):
    if "seed" in metafunc.fixturenames:
        metafunc.parametrize("seed", metafunc.config.option.life_seed or [None] * LONG_WALKS)
    if "year_seed" in metafunc.fixturenames:
        metafunc.parametrize("year_seed", metafunc.config.option.life_seed or [None] * YEARS)


@pytest.fixture
def labs(tmp_path):
    with Labs(tmp_path) as labs:
        yield labs.all


def test_a_short_walk(labs, released_programs):
    walk = Walk(labs, released_programs[RELEASE], seed=1)
    for _ in range(12):
        walk.step()


def test_usage_counts_once_after_a_linked_site_changes_its_federation(labs):
    walk = Walk(labs, PROGRAM, seed=1)
    ada, bohr, curie = walk.sites
    walk.take(walk.link, bohr, ada)
    walk.take(walk.link, bohr, curie)
    walk.take(walk.restore, bohr)
    walk.take(walk.join, curie, ada)
    periods = bohr.lab.shared / "state/usage-lost.json"
    new_name = f"{ada.federation}:{curie.name}/"
    wait_for("the usage is restored", lambda: new_name in periods.read_text().replace("\\", ""), SECONDS)
    walk.check(bohr)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_long_walk(labs, released_programs, seed):
    if seed is None:
        seed = random.randrange(1 << 32)
    print(f"--life-seed {seed}")
    walk = Walk(labs, released_programs[RELEASE], seed)
    for _ in range(25):
        walk.step()


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_year_by_the_advice_of_status(labs: list[SharingLab], tmp_path: pathlib.Path, year_seed: int | None) -> None:
    seed = random.randrange(1 << 32) if year_seed is None else year_seed
    print(f"--life-seed {seed}")
    year, chance = Year(labs, tmp_path), random.Random(seed)
    for _ in range(8):
        year.step(chance)


def test_addresses_that_a_release_wrote_are_followed(
    labs: list[SharingLab], released_programs: dict[str, pathlib.Path], tmp_path: pathlib.Path
) -> None:
    founder, member, _ = labs
    founder.program = member.program = released_programs[LAST_WITH_FIXED_ADDRESSES]
    year = Year([founder, member], tmp_path)
    founder.program = member.program = PROGRAM

    # The member is upgraded first, moves, and has lost its usage.
    member.stop()
    year.move(member)
    for path in member.shared.glob("state/usage.db*"):
        path.unlink()
    year.start(member)
    wait_for("both answer", lambda: answers(founder, member) and answers(member, founder), SECONDS)
    wait_for("the gap is shown", lambda: "unknown until" in member.run("usage", "disputes"), SECONDS)

    year.switch_off(0, moving=[founder, member])
    wait_for("status names the command", lambda: advised(founder, REACH), SECONDS)
    year.await_federation(year.follow_advice)
    wait_for("the gap is filled", lambda: "unknown until" not in member.run("usage", "disputes"), SECONDS)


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
