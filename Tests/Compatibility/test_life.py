"""Sites come and go. `-m long --life-seed N` repeats one of the long walks."""

import pathlib
import random

import pytest
from life import Walk

from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM
from testkit.rigs.lab import SECONDS
from testkit.rigs.labs import Labs, SharingLab
from testkit.rigs.year import Year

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


def test_a_short_walk(labs, released):
    walk = Walk(labs, released, seed=1)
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
def test_a_long_walk(labs, released, seed):
    if seed is None:
        seed = random.randrange(1 << 32)
    print(f"--life-seed {seed}")
    walk = Walk(labs, released, seed)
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
