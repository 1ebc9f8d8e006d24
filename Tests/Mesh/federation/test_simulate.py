"""`meshnode simulate`: a run follows from file and seed alone, and what breaks is said. `scripts/simulate` runs all files with drawn seeds."""

import json
import pathlib
import re
import subprocess

import pytest

from testkit.rigs.harness import PROGRAM, ROOT, run

SCENARIOS = ROOT / "topology/scenarios"
CHAOS = SCENARIOS / "chaos.json5"
RUN_SECONDS = 240  # each takes 20 s at most when nothing else runs

# Fails with every seed: nobody knows of a crash in a thousandth of a second. All steps but the crash and the mark are needless.
FAILING = """{
  scenario: "failing", description: "what it shows", nodes: 9, runSeconds: 60,
  groups: [{ name: "one", count: 1 }, { name: "two", count: 2 }],
  steps: [
    { atSeconds: 10, do: "publish", group: "two" },
    { atSeconds: 12, do: "pause", group: "two" },
    { atSeconds: 14, do: "resume", group: "two" },
    { atSeconds: 30, do: "crash", group: "one" },
    { atSeconds: 30, do: "mark", name: "crash" },
  ],
  expect: [{ that: "detected", group: "one", states: ["unreachable"], after: "crash", withinSeconds: 0.001 }],
}
"""


# Nobody waits half as long as under the oracle.
STUDY = """{
  study: "small", description: "what it shows", sites: [{ count: 5 }], workload: "azure-conversation", load: 0.9, views: [30, 1],
  requests: 1000, seeds: 2,
  expect: [
    { of: "home", measure: "away", atMost: 0 },
    { of: "leastLoaded", measure: "wait.mean", against: "oracle", atMost: 0.5 },
  ],
}
"""


@pytest.fixture
def failing(tmp_path: pathlib.Path) -> pathlib.Path:
    path = tmp_path / "failing.json5"
    path.write_text(FAILING)
    return path


def test_a_scenario_holds():
    result = run("simulate", SCENARIOS / "ghost.json5", "--seed", 1, "--json", seconds=RUN_SECONDS)
    assert result.returncode == 0, result.stdout + result.stderr
    report = json.loads(result.stdout)
    assert report["held"] and report["failure"] is None and (report["scenario"], report["seed"]) == ("ghost", 1)
    assert all(expectation["held"] for expectation in report["expectations"])
    assert not result.stderr


def test_a_study_holds():
    result = run("simulate", ROOT / "topology/routing/prefixes.json5", "--seeds", "1..2", "--json", seconds=RUN_SECONDS)
    assert result.returncode == 0, result.stdout + result.stderr
    report = json.loads(result.stdout)
    assert report["held"] and report["failure"] is None and report["seeds"] == {"first": 1, "last": 2}
    assert all(expectation["held"] for expectation in report["expectations"])
    assert {"best", "oracle"} <= {row["placement"] for row in report["rows"]}
    assert not result.stderr


def script(*arguments: object, program: pathlib.Path = PROGRAM) -> subprocess.CompletedProcess:
    return subprocess.run([ROOT / "scripts/simulate", "--program", program, *map(str, arguments)],
                          stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=RUN_SECONDS)


def test_the_script_draws_seeds_that_can_be_run_again():
    first, again = (script("topology/scenarios/one-way-link.json5", *more) for more in ([], ["--first", "7"]))
    assert first.returncode == again.returncode == 0, first.stderr + again.stderr
    drawn = re.search(r"--first (\d+)", first.stderr)[1]
    assert f"one-way-link.json5 --seeds {drawn}.." in first.stderr and drawn != "7"
    assert "one-way-link.json5 --seeds 7..10" in again.stderr


def test_the_script_goes_on_after_a_failure_and_names_it(tmp_path: pathlib.Path):
    program = tmp_path / "meshnode"
    program.write_text('#!/bin/sh\necho "output of $2"\ncase $2 in *ghost*) exit 1 ;; esac\n')
    program.chmod(0o755)
    result = script("--first", 8, program=program)
    assert result.returncode == 1
    assert "output of topology/scenarios/ghost.json5" in result.stderr and "output of topology/scenarios/chaos" not in result.stderr
    assert result.stderr.rstrip().endswith("meshnode simulate topology/scenarios/ghost.json5 --seeds 8..11")
    # Each scenario and study has its seeds, and those that failed once run too.
    for file in [*SCENARIOS.glob("*.json5"), *(ROOT / "topology/routing").glob("*.json5")]:
        assert file.name in script("--all", "--first", 9, file.relative_to(ROOT), program=program).stderr
    assert "catalog-storm.json5 --seeds 7004..7004" in result.stderr
    failed_range = "a-third-dies.json5 --seeds 1040..1051"
    assert failed_range not in result.stderr
    assert failed_range in script("--all", program=program).stderr
    assert failed_range in script("topology/routing/a-third-dies.json5", program=program).stderr


@pytest.mark.long
def test_the_parts_of_the_long_run_have_all_its_work_once(tmp_path: pathlib.Path):
    program = tmp_path / "meshnode"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o755)

    def work(*arguments: str) -> list[tuple[str, int]]:
        result = script("--all", "--long", "--first", 10, *arguments, program=program)
        assert result.returncode == 0, result.stderr
        tasks = re.findall(r"^held .* s  (\S+) --seeds (\d+)\.\.(\d+)", result.stderr, re.MULTILINE)
        return [(file, seed) for file, first, last in tasks for seed in range(int(first), int(last) + 1)]

    parts = [work("--part", name) for name in script("--long", "--list-parts", program=program).stdout.splitlines()]
    assert all(parts) and sorted(task for part in parts for task in part) == sorted(work())
    refused = script("--long", "--part", "gossip gossip-large", program=program)
    assert refused.returncode == 1 and "invalid --part" in refused.stderr


def test_every_study_gets_drawn_seeds_in_ci():
    rows = [line.split() for line in (ROOT / "topology/seeds").read_text().splitlines() if not line.startswith("#")]
    assert [name for name, few, *_ in rows if few == "0" and not name.startswith("scenarios/")] == []


@pytest.fixture
def study(tmp_path: pathlib.Path) -> pathlib.Path:
    path = tmp_path / "small.json5"
    path.write_text(STUDY)
    return path


def test_a_study_says_what_broke(study: pathlib.Path):
    result = run("simulate", study, seconds=RUN_SECONDS)
    assert result.returncode == 1
    assert "small, seeds 1..2: 5 sites" in result.stdout
    assert re.search("^held +home, away: at most 0", result.stdout, re.MULTILINE)
    assert re.search("^BROKE +leastLoaded with views of 30 s, wait.mean: at most 0.5 times oracle's", result.stdout, re.MULTILINE)
    last = result.stderr.splitlines()[-1]
    assert "small: leastLoaded" in last and "step none" in last and "seeds 1..2" in last
    again = run("simulate", study, seconds=RUN_SECONDS)
    assert (again.stdout, again.stderr) == (result.stdout, result.stderr)


def test_a_study_depends_on_its_seeds_alone(study: pathlib.Path):
    first, second, both = (json.loads(run("simulate", study, "--json", *seeds, seconds=RUN_SECONDS).stdout)
                           for seeds in (["--seed", 1], ["--seed", 2], ["--seeds", "1..2"]))
    for one, other, mean in zip(first["rows"], second["rows"], both["rows"], strict=True):
        assert one["wait.mean"] != other["wait.mean"]
        assert mean["wait.mean"] == pytest.approx((one["wait.mean"] + other["wait.mean"]) / 2, abs=1e-5)


def test_several_files(study: pathlib.Path, failing: pathlib.Path):
    result = run("simulate", study, failing, study, "--seed", 3, "--json", seconds=RUN_SECONDS)
    assert result.returncode == 1
    reports = [json.loads(line) for line in result.stdout.splitlines()]
    assert [report.get("study", report.get("scenario")) for report in reports] == ["small", "failing", "small"]
    assert "failing: " in result.stderr and "small: leastLoaded" in result.stderr.splitlines()[-1]
    failing.write_text(FAILING.replace("nodes: 9", "nodes: 0"))
    result = run("simulate", study, failing, seconds=RUN_SECONDS)
    assert result.returncode == 2 and not result.stdout and "failing.json5:2: nodes" in result.stderr
    result = run("simulate", study, "--trace", seconds=RUN_SECONDS)
    assert result.returncode == 2 and not result.stdout and "--trace" in result.stderr


def test_a_wrong_study_is_told_by_line(study: pathlib.Path):
    study.write_text(STUDY.replace('of: "home"', 'of: "hone"'))
    for command in ("check", "simulate"):
        result = run(command, study)
        assert result.returncode == 2 and not result.stdout
        assert "small.json5:5: expect[0].of" in result.stderr and '"hone"' in result.stderr


def test_long_scenarios_are_right():
    for file in sorted((ROOT / "topology/long").glob("*.json5")):
        result = run("check", file)
        assert result.returncode == 0 and "a scenario" in result.stdout, result.stderr


def test_the_same_seed_gives_the_same_trace():
    first, second = (run("simulate", CHAOS, "--seed", 3, "--trace", seconds=RUN_SECONDS) for _ in range(2))
    assert first.returncode == 0, first.stderr
    assert first.stdout == second.stdout
    lines = first.stdout.splitlines()
    assert len(lines) > 1000
    times = [json.loads(line)["at"] for line in lines]
    assert times == sorted(times)
    other = run("simulate", CHAOS, "--seed", 4, "--trace", seconds=RUN_SECONDS)
    assert other.stdout != first.stdout


def test_the_same_seed_gives_the_same_report():
    first, second = (run("simulate", CHAOS, "--seed", 5, "--json", seconds=RUN_SECONDS) for _ in range(2))
    assert first.stdout == second.stdout and json.loads(first.stdout)["fingerprint"]
    first, second = (run("simulate", CHAOS, "--seeds", "5..12", seconds=RUN_SECONDS) for _ in range(2))
    assert first.stdout == second.stdout and "8 of 8 held" in first.stdout


def test_a_seed_is_drawn_and_said():
    result = run("simulate", CHAOS, seconds=RUN_SECONDS)
    seed = re.match(r"chaos, seed (\d+):", result.stdout)[1]
    again = run("simulate", CHAOS, "--seed", seed, seconds=RUN_SECONDS)
    assert again.stdout == result.stdout


def test_what_broke_is_said(failing: pathlib.Path):
    result = run("simulate", failing, "--seed", 7, seconds=RUN_SECONDS)
    assert result.returncode == 1
    assert "BROKE" in result.stdout
    last = result.stderr.splitlines()[-1]
    assert "`one` held unreachable by all within 0.001 s of `crash`" in last
    assert "step 4" in last and "seed 7" in last
    report = json.loads(run("simulate", failing, "--seed", 7, "--json", seconds=RUN_SECONDS).stdout)
    assert not report["held"] and report["failure"]["step"] == 4 and report["failure"]["seed"] == 7


def test_what_broke_is_made_short(failing: pathlib.Path):
    result = run("simulate", failing, "--seeds", "3..6", seconds=RUN_SECONDS)
    assert result.returncode == 1
    assert "0 of 4 held" in result.stdout
    assert "seed 3" in result.stderr.splitlines()[-1]
    text = result.stderr[result.stderr.index("{\n"):result.stderr.rindex("}\n") + 2]
    short = failing.with_name("short.json5")
    short.write_text(text)
    assert run("check", short).returncode == 0, text
    assert "publish" not in text and "pause" not in text and "crash" in text
    again = run("simulate", short, "--seed", 3, seconds=RUN_SECONDS)
    assert again.returncode == 1 and "seed 3" in again.stderr.splitlines()[-1]


@pytest.mark.parametrize("arguments, words", [
    (["--seed", "1", "--seeds", "1..2"], ["--seed", "--seeds"]),
    (["--seeds", "1..2", "--trace"], ["--trace", "--seed"]),
    (["--json", "--trace"], ["--trace", "--json"]),
    (["--seeds", "2..1"], ["--seeds", "2..1"]),
    (["--seed", "x"], ["--seed", "x"]),
])
def test_bad_usage(arguments: list[str], words: list[str]):
    result = run("simulate", CHAOS, *arguments)
    assert result.returncode == 2 and not result.stdout
    for word in words:
        assert word in result.stderr


def test_bad_file(failing: pathlib.Path):
    failing.write_text(FAILING.replace('group: "one", states', 'group: "ona", states'))
    for command in ("check", "simulate"):
        result = run(command, failing)
        assert result.returncode == 2 and not result.stdout
        line = next(number for number, text in enumerate(failing.read_text().splitlines(), 1) if "ona" in text)
        assert f"failing.json5:{line}: expect[0].group" in result.stderr and "`one`" in result.stderr
