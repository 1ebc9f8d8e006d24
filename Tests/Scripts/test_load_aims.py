"""The table in which `scripts/bench load` holds its figures against its aims."""

import json
import os
import pathlib
import subprocess
import sys

from checkout import ROOT


def waits(work, router, *seconds, group="chat", **others):
    return [{"work": work, "router": router, "seed": seed, **others,
             group: {"firstTokenSeconds": wait, "tokenMilliseconds": 100}} for seed, wait in enumerate(seconds)]


def report(tmp_path: pathlib.Path, *runs):
    """The cells after the work and the figure, by these."""
    path = tmp_path / "results.jsonl"
    path.write_text("".join(json.dumps(result) + "\n" for run in runs for result in run))
    environment = os.environ | {"PYTHONPATH": f"{ROOT}/Tests:{ROOT}/Benchmarks"}
    output = subprocess.check_output(
        [sys.executable, "-m", "under_load.main", "--load", path], env=environment, text=True)
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in output.splitlines()[2:]]
    return {(work, figure): cells for work, figure, *cells in rows}


def test_means_are_held_against_the_better_peer(tmp_path):
    rows = report(tmp_path, waits("heavy", "nginx", 1, 3, turns=1000), waits("heavy", "smg", 6, 6, turns=1200),
                  waits("heavy", "sites", 0.5, 0.1, turns=1500))

    assert rows == {
        ("heavy", "chat.firstTokenSeconds"): ["2", "2", "6", "", "0.3", "at most 0.4", "met"],
        ("heavy", "chat.tokenMilliseconds"): ["2", "100", "100", "", "100", "at most 20", "MISSED"],
        ("heavy", "turns"): ["2", "1000", "1200", "", "1500", "at least 1680", "MISSED"]}


def test_a_short_wait_may_be_forty_milliseconds_behind(tmp_path):
    def verdict(seconds):
        rivals = [waits("chat", router, wait) for router, wait in {"nginx": 0.2, "smg": 0.2, "old": 0.1}.items()]
        return report(tmp_path, *rivals, waits("chat", "sites", seconds))["chat", "chat.firstTokenSeconds"][-1]

    assert [verdict(0.13), verdict(0.15)] == ["met", "MISSED"]


def test_a_rival_that_lacks_a_seed_gives_no_verdict(tmp_path):
    peers = [waits("team", router, 1, 1, group="agents") for router in ("nginx", "smg")]
    rows = report(tmp_path, *peers, waits("team-shared", "old", 1, group="agents"),
                  waits("team-shared", "sites", 1, 1, group="agents"))

    assert rows == {("team-shared", "agents.firstTokenSeconds"): ["2", "1", "1", "", "1", "", "needs old"]}
