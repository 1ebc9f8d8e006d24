"""What seeds draw."""

import itertools

import pytest
from storm import plan
from storm.history import Kind
from storm.topology import SITES


def test_a_seed_always_draws_the_same_faults():
    assert plan.draw(1, 90) == plan.draw(1, 90) != plan.draw(2, 90)


def test_fatal_prompts_spare_the_servers_behind_globus():
    models = {step.model for seed in range(50) for step in plan.draw(seed, 90) if step.kind in plan.FATAL_PROMPTS}
    assert models == {"shared", "pooled", "single"}


def test_the_seeds_of_ci_have_every_kind_of_fault():
    assert {step.kind for seed in (1, 2) for step in plan.draw(seed, 90)} == set(Kind)


@pytest.mark.parametrize(("seed", "seconds"), list(itertools.product(range(5), [1, 30, 600])))
def test_faults_end_in_time_do_not_undo_each_other_and_spare_a_node(seed, seconds):
    steps = plan.draw(seed, seconds)
    assert all(step.at + step.seconds <= seconds + 1e-6 for step in steps)
    for site in SITES:
        own = [step for step in steps if step.site == site and step.kind in plan.PROCESS_FAULTS]
        assert all(earlier.at + earlier.seconds < later.at for earlier, later in itertools.pairwise(own))
    assert {step.site for step in steps if step.kind in (Kind.KILL, Kind.RESTART, Kind.UPGRADE)} < set(SITES)
