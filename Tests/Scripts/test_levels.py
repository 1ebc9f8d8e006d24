"""What each level of scripts/test runs and reports. Every part is a stand-in that only prints how it was called."""

import pytest
from checkout import Checkout

from testkit.levels import higher_needs

# It skips or fails if the variable SKIP or FAIL occurs in its command line.
PART = """#!/bin/sh
call="${0##*/} $*"
echo "$call" >>"$STAND_INS/calls"
case $call in *"${SKIP:-nothing}"*) echo "SKIPPED [2] test_x.py:7: there is no chromium" ;; esac
case $call in *"${FAIL:-nothing}"*) echo "FAILED test_x.py::test_y" && exit 1 ;; esac
"""
CHECKS = ["check-clients", "check-globus", "check-openid", "check-pbs", "check-slurm", "check-tarball",
          "check-vllm"]
SCRIPTS = [*CHECKS, "docs", "fips-provider", "fuzz", "lint", "real-llm", "released-program", "simulate", "storm"]


@pytest.fixture
def project(checkout: Checkout) -> Checkout:
    benchmarks = [f"Benchmarks/{name}" for name in ("budgets", "growth")]
    for path in [*(f"scripts/{name}" for name in SCRIPTS), *benchmarks, ".build-venv/bin/python"]:
        checkout.write_program(path, PART)
    for path in ("Tests/testkit/requirements.txt", ".build-venv/installed", "Tests/Compatibility/ce80511/api.txt"):
        checkout.write(path, "")
    return checkout


def calls(project: Checkout) -> str:
    return (project.stand_ins / "calls").read_text()


def test_the_first_level_needs_no_release_and_ends_with_what_it_left_out(project: Checkout):
    left_out = project.run("scripts/test", SKIP="Tests/Mesh").partition("\nLeft out:\n")[2].splitlines()
    assert "released-program" not in calls(project)
    assert "Tests/Storm" in calls(project)
    assert "-m not releases" in calls(project)
    assert "-m not slow" in calls(project)
    assert [line.split(":")[0].strip() for line in left_out] == [
        "[2] test_x.py", "scripts/test --all", "scripts/test --long"]


def test_the_first_level_installs_nothing_of_a_higher_one(project: Checkout):
    project.set_missing_needs("soffice", "r-httr", *higher_needs())
    assert "Installing" not in project.run("scripts/test")
    assert "--prepare" not in calls(project).replace("lint --prepare", "")


def test_all_installs_what_is_missing(project: Checkout):
    project.set_missing_needs("soffice", "r-httr")
    project.write_program(project.stand_ins / "id", "#!/bin/sh\necho 0\n")
    project.write_program(project.stand_ins / "apt-get", PART + ': >"$STAND_INS/missing"\n')
    project.run("scripts/test", "--all")
    [installation] = [call for call in calls(project).splitlines() if call.startswith("apt-get")]
    assert installation.endswith(" libreoffice-calc r-cran-httr")


def test_only_the_compiler_runs_with_jemalloc(project: Checkout):
    record = '#!/bin/sh\necho "${0##*/} $1: ${LD_PRELOAD:-libc}" >>"$STAND_INS/allocators"\n'
    for path in (project.stand_ins / "swift", project.root / "Benchmarks/budgets"):
        project.write_program(path, record + path.read_text())
    project.run("scripts/test", "--all")
    assert set((project.stand_ins / "allocators").read_text().splitlines()) == {
        "swift --version: libc", "swift build: libjemalloc.so.2", "swift test: libc", "budgets --program: libc"}


@pytest.mark.parametrize("arguments", [["--all"], ["-k", "real_model"]])
def test_the_slow_mesh_tests_can_be_run(project: Checkout, arguments: list[str]):
    project.run("scripts/test", *arguments)
    assert "Tests/Mesh" in calls(project)
    assert "not slow" not in calls(project)


@pytest.mark.parametrize(("level", "expected"), [
    ("--all", ["released-program ce80511", "budgets --program", "check-slurm -m not long", "check-globus -m not long",
               "simulate --program", "storm --seed", "docs \n",
               "check-clients \n", "check-openid \n", "check-tarball \n"]),
    ("--long", ["storm --storms", "storm --seconds", "fuzz", "check-slurm -m long", "check-globus -m long",
                "check-slurm -k six_real_models", "check-pbs -k six_real_models", "check-pbs -k not six_real_models",
                "check-vllm --all -k test_turns.py", "check-vllm --all -k not test_turns.py", "growth --program",
                "Tests/Mesh -m long", "--all --long"])])
def test_a_higher_level_runs_its_parts(project: Checkout, level: str, expected: list[str]):
    project.run("scripts/test", level, OPENPBS="openpbs")
    assert [call for call in expected if call not in calls(project)] == []


@pytest.mark.parametrize(("environment", "named"), [
    ({"SKIP": "Tests/Mesh"}, "there is no chromium"), ({"SKIP": "check-slurm -m"}, "there is no chromium"),
    ({"FAIL": "real-llm"}, "the tests with the real model")])
def test_all_fails_if_anything_is_skipped(project: Checkout, environment: dict[str, str], named: str):
    assert named in project.run("scripts/test", "--all", status=1, **environment).partition("\nLeft out:\n")[2]


@pytest.mark.parametrize(("failing", "part"), [("Tests/Mesh", "mesh tests"), ("check-slurm -m", "real Slurm")])
def test_a_failure_is_named_at_the_end_and_the_other_parts_still_run(project: Checkout, failing: str, part: str):
    output = project.run("scripts/test", "--all", status=1, FAIL=failing)
    assert output.endswith(f"FAILED test_x.py::test_y\ntest: failed: {part}\n")
    assert "check-tarball" in calls(project)


def test_a_failed_storm_fails_the_long_level_although_the_last_one_passes(project: Checkout):
    assert project.run("scripts/test", "--long", status=1, FAIL="storm --storms").endswith("test: failed: storms\n")
    assert "storm --seconds" in calls(project)


def test_no_mesh_is_started_after_a_failed_build(project: Checkout):
    (project.stand_ins / "fail").touch()
    assert 'cannot go on without the part "build"' in project.run("scripts/test", status=1)
    assert "Tests/Mesh" not in calls(project)


def test_ctrl_c_ends_the_builds_in_the_background(project: Checkout):
    assert "run this again" in project.interrupt_during_build("scripts/test", "--all")
