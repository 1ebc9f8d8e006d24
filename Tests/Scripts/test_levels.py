"""What each level of scripts/test runs and reports. Every part is a stand-in that only prints how it was called."""

import collections
import re
import shutil

import pytest
import yaml
from checkout import ROOT, Checkout

from testkit.levels import FIRST_LEVEL_LIST, higher_needs, read_first_level
from testkit.manual.pages import PAGES

# It skips or fails if the variable SKIP or FAIL occurs in its command line.
PART = """#!/bin/sh
call="${0##*/} $*"
[ "$call" != "simulate --long --list-parts" ] || exec printf '%s\\n' scenarios long/idle
echo "$call" >>"$STAND_INS/calls"
case $call in *"${SKIP:-NOTHING}"*) echo "SKIPPED [2] test_x.py:7: there is no chromium" ;; esac
case $call in *"${FAIL:-NOTHING}"*) echo "FAILED test_x.py::test_y" && exit 1 ;; esac
"""
BUSY_FOR_A_SECOND = "#!/usr/bin/env python3\nimport time\nwhile time.process_time() < 1: pass\n"
CHECKS = ["check-clients", "check-globus", "check-openid", "check-pbs", "check-slurm", "check-tarball",
          "check-vllm"]
SCRIPTS = [*CHECKS, "bench", "docs", "fips-provider", "fuzz", "lint", "real-llm", "released-program", "simulate",
           "storm"]


@pytest.fixture
def project(checkout: Checkout) -> Checkout:
    for path in [*(f"scripts/{name}" for name in SCRIPTS), ".build-venv/bin/python"]:
        checkout.write_program(path, PART)
    for path in ("Tests/testkit/requirements.txt", ".build-venv/installed", "Tests/Compatibility/ce80511/api.txt"):
        checkout.write(path, "")
    checkout.write("Tests/Mesh/first_level.txt", FIRST_LEVEL_LIST.read_text())
    checkout.write(checkout.stand_ins / "calls", "")
    shutil.copytree(ROOT / ".ci", checkout.root / ".ci")
    return checkout


def calls(project: Checkout) -> str:
    return (project.stand_ins / "calls").read_text()


def take_calls(project: Checkout) -> list[str]:
    """What has run since the last time, with the compiler's calls, and without the drawn seed."""
    taken = re.sub(r"--cell-seed=\d+", "--cell-seed", calls(project)).splitlines() + project.builds()
    for name in ("calls", "builds"):
        project.write(project.stand_ins / name, "")
    return taken


def mesh_call(project: Checkout) -> str:
    [call] = [call for call in calls(project).splitlines() if "Tests/Mesh" in call]
    return call


def left_out(output: str) -> str:
    return output.partition("\nLeft out:\n")[2].partition("\n\n")[0] + "\n"


def test_the_first_level_runs_the_listed_meshes_and_ends_with_what_it_left_out(project: Checkout):
    output = project.run("scripts/test", SKIP="Tests/Mesh")
    listed = {f"Tests/Mesh/{test}" for tests in read_first_level(FIRST_LEVEL_LIST.read_text()).values()
              for test in tests}
    assert [word for word in mesh_call(project).split() if word.startswith("Tests/")] == sorted(listed)
    assert calls(project).splitlines() == ["fips-provider prepare", mesh_call(project)]
    assert [line.split(":")[0].strip() for line in left_out(output).splitlines()] == [
        "[2] test_x.py", "the mesh tests that Tests/Mesh/first_level.txt does not name",
        "scripts/test --all", "scripts/test --long"]


def test_the_readmes_first_commands_install_start_the_demo_and_test(project: Checkout, tmp_path):
    project.write_program(project.stand_ins / "strip", "#!/bin/sh\n")
    for name in ("README.md", "docs/README.md", "deploy/a.yaml", "topology/a.json5"):
        project.write(name, "")
    output = project.run("sh", "-ec", PAGES["README.md"].example("make install").text, HOME=str(tmp_path))
    assert (tmp_path / ".local/bin/meshnode").exists()
    assert "meshnode demo\n" in output
    assert mesh_call(project)


def test_the_first_level_builds_as_the_demo_does(project: Checkout):
    project.run("scripts/demo")
    project.run("scripts/test")
    demo, program, tests, run = project.builds()
    options = demo.removeprefix("build --product meshnode ")
    assert program == demo
    assert tests == f"build --build-tests {options}"
    assert run.startswith("test --skip-build ") and run.endswith(options)


def test_long_runs_the_unit_tests_that_the_other_levels_skip(project: Checkout):
    project.run("scripts/test")
    project.run("scripts/test", "--all")
    project.run("scripts/test", "--long", "unit-tests")
    runs = [call for call in project.builds() if call.startswith("test ")]
    assert [(" --skip " in call, "-Onone" in call) for call in runs] == [(True, True), (True, True), (False, False)]


def test_the_first_level_installs_nothing_of_a_higher_one(project: Checkout):
    assert {"chromium", "soffice", "slurm", "jemalloc"} <= higher_needs()
    project.set_missing_needs(*higher_needs())
    assert "Installing" not in project.run("scripts/test")


def test_all_installs_what_is_missing(project: Checkout):
    project.set_missing_needs("soffice", "r-httr")
    project.write_program(project.stand_ins / "id", "#!/bin/sh\necho 0\n")
    project.write_program(project.stand_ins / "apt-get", PART + ': >"$STAND_INS/missing"\n')
    project.run("scripts/test", "--all")
    [installation] = [call for call in calls(project).splitlines() if call.startswith("apt-get")]
    assert installation.endswith(" libreoffice-calc r-cran-httr")


def test_only_the_compiler_runs_with_jemalloc(project: Checkout):
    record = '#!/bin/sh\necho "${0##*/} $1: ${LD_PRELOAD:-libc}" >>"$STAND_INS/allocators"\n'
    for path in (project.stand_ins / "swift", project.root / "scripts/bench"):
        project.write_program(path, record + path.read_text())
    project.run("scripts/test", "--all")
    assert set((project.stand_ins / "allocators").read_text().splitlines()) == {
        "swift --version: libc", "swift build: libjemalloc.so.2", "swift test: libc", "bench budgets: libc"}


@pytest.mark.parametrize("level", [[], ["--all"], ["--all", "--job", "meshes"]])
def test_arguments_select_among_all_mesh_tests_and_cells(project: Checkout, level: list[str]):
    output = project.run("scripts/test", *level, "-k", "real_model")
    assert mesh_call(project).endswith(" Tests/Mesh -m not long -k real_model")
    assert "real-llm prepare" in calls(project)
    assert "do not select: -k real_model\n" in left_out(output)


def test_all_draws_new_cells_and_says_how_to_repeat_them(project: Checkout):
    seeds = set()
    for _ in range(2):
        output = project.run("scripts/test", "--all")
        seed = re.search(r"--cell-seed=\d+", mesh_call(project))[0]
        take_calls(project)
        project.run(*re.search("the same ones again:\n(.*)", left_out(output))[1].split())
        assert re.findall(r"--cell-seed=\d+", mesh_call(project)) == [seed]
        take_calls(project)
        seeds.add(seed)
    assert len(seeds) == 2


@pytest.mark.parametrize(("level", "expected"), [
    ("--all", ["released-program ce80511", "budgets --program", "check-slurm -m not long",
               "simulate --program", "storm --seed", "docs \n", "lint \n", "Tests/Functions", "Tests/Storm",
               "Tests/Scripts", "Tests/Mesh -m not long", "Tests/Compatibility -n 3 --dist loadfile -m not long",
               "check-clients -m not long", "check-tarball \n"]),
    ("--long", ["storm --storms", "storm --seconds", "fuzz", "check-slurm -m long", "check-globus \n",
                "check-clients -m long", "check-openid \n",
                "check-slurm -k six_real_models", "check-pbs -k six_real_models", "check-pbs -k not six_real_models",
                "check-vllm --all -k test_turns.py", "check-vllm --all -k not test_turns.py", "growth --program",
                "Tests/Mesh -m long", "Tests/Mesh/rules/test_ways_and_rules.py\n", "Tests/Compatibility -n 2 -m long",
                "--all --long --part scenarios", "--all --long --part long/idle"])])
def test_a_higher_level_runs_its_parts(project: Checkout, level: str, expected: list[str]):
    project.run("scripts/test", level, OPENPBS="openpbs")
    assert [call for call in expected if call not in calls(project)] == []


@pytest.mark.parametrize(("level", "option"), [("--all", ["--job"]), ("--long", [])])
def test_the_listed_names_together_run_all_of_a_level_once(project: Checkout, level: str, option: list[str]):
    names = project.run("scripts/test", level, "--list").split()
    assert project.builds() == []
    project.run("scripts/test", level, OPENPBS="openpbs")
    whole = collections.Counter(take_calls(project))
    for name in names:
        project.run("scripts/test", level, *option, name, OPENPBS="openpbs")
    alone = collections.Counter(take_calls(project))
    [release_build] = [call for call in whole if "--static-swift-stdlib" in call]
    del whole[release_build], alone[release_build]
    assert alone == whole


@pytest.mark.parametrize(("workflow", "listing", "command"), [
    ("test", ".ci/run --list", '.ci/run --job "$NAME"'),
    ("long", "scripts/test --long --list", 'scripts/test --long "$NAME"')])
def test_a_workflow_has_a_job_for_each_listed_name(project: Checkout, workflow: str, listing: str, command: str):
    jobs = yaml.safe_load((ROOT / f".github/workflows/{workflow}.yml").read_text())["jobs"]
    output = project.root / "output"
    project.run("bash", "-ec", jobs["list"]["steps"][-1]["run"], GITHUB_OUTPUT=str(output))
    names = yaml.safe_load(output.read_text().removeprefix("names="))
    assert names == project.run(*listing.split()).split()
    assert jobs[workflow]["strategy"]["matrix"] == {"name": "${{ fromJSON(needs.list.outputs.names) }}"}
    assert command in [step.get("run") for step in jobs[workflow]["steps"]]


@pytest.mark.parametrize(("arguments", "expected"), [
    (["--long", "fuzzing"], ["fuzz"]),
    (["--long", "unit-tests"], ["build", "test"]),
    (["--long", "simulate-long/idle", "growth"], ["simulate", "bench", "build"]),
    (["--long", "globus"], ["check-globus", "check-globus", "build"]),
    (["--all", "--job", "sources"], ["lint", "python", "python", "python", "build", "test"])])
def test_a_name_prepares_only_what_it_needs(project: Checkout, arguments: list[str], expected: list[str]):
    project.run("scripts/test", *arguments)
    assert [call.split()[0] for call in take_calls(project)] == expected


@pytest.mark.parametrize(("arguments", "known"), [
    (["--long", "growth", "storm"], "storms-1"), (["--all", "--job", "mesh"], "meshes"),
    (["--all", "--job"], "meshes")])
def test_an_unknown_name_is_refused_before_the_build(project: Checkout, arguments: list[str], known: str):
    output = project.run("scripts/test", *arguments, status=1)
    assert "unknown name" in output and known in output
    assert project.builds() == []


def test_long_does_not_go_on_without_the_names_of_the_simulations(project: Checkout):
    project.write_program("scripts/simulate", "#!/bin/sh\nexit 1\n")
    assert project.run("scripts/test", "--long", "--list", status=1) == ""


def test_the_summary_has_the_cpu_time_of_each_part_and_their_sum(project: Checkout):
    for script in ("lint", "storm"):
        project.write_program(f"scripts/{script}", BUSY_FOR_A_SECOND)
    output = project.run("scripts/test", "--all")
    seconds = {name: int(cpu) for name, cpu in re.findall(r"^(\w.*?) +\d+ s +(\d+) s", output, re.MULTILINE)}
    assert seconds["lint"] >= 1 and seconds["storm"] >= 1
    assert seconds.pop("total") == sum(seconds.values())


@pytest.mark.parametrize(("environment", "named"), [
    ({"SKIP": "Tests/Mesh"}, "there is no chromium"), ({"SKIP": "check-slurm -m"}, "there is no chromium"),
    ({"FAIL": "real-llm"}, "the tests with the real model")])
def test_all_fails_if_anything_is_skipped(project: Checkout, environment: dict[str, str], named: str):
    assert named in left_out(project.run("scripts/test", "--all", status=1, **environment))


@pytest.mark.parametrize(("failing", "part"), [("Tests/Mesh", "mesh tests"), ("check-slurm -m", "real Slurm")])
def test_a_failure_is_named_at_the_end_and_the_other_parts_still_run(project: Checkout, failing: str, part: str):
    output = project.run("scripts/test", "--all", status=1, FAIL=failing)
    assert output.endswith(f"FAILED test_x.py::test_y\n\ntest: failed: {part}\n0 passed, 1 failed\n")
    assert "check-tarball" in calls(project)


@pytest.mark.parametrize(("failing", "failed"), [
    ("storm --storms", "storms-1, storms-2"), ("check-globus", "prepare globus")])
def test_a_failure_in_one_long_part_does_not_stop_the_others(project: Checkout, failing: str, failed: str):
    assert project.run("scripts/test", "--long", status=1, FAIL=failing).splitlines()[-2] == f"test: failed: {failed}"
    assert "storm --seconds" in calls(project)


def test_long_fails_without_openpbs(project: Checkout):
    assert "set OPENPBS" in left_out(project.run("scripts/test", "--long", "pbs", status=1))


@pytest.mark.parametrize("level", [[], ["--all"], ["--long"]])
def test_no_mesh_is_started_after_a_failed_build(project: Checkout, level: list[str]):
    (project.stand_ins / "fail").touch()
    assert 'cannot go on without the part "build"' in project.run("scripts/test", *level, status=1)
    assert "Tests/Mesh" not in calls(project)


def test_ctrl_c_ends_the_builds_in_the_background(project: Checkout):
    assert "run this again" in project.interrupt_during_build("scripts/test", "--all")


def test_ctrl_c_ends_a_part_in_the_foreground(project: Checkout):
    assert "run this again" in project.interrupt_during_build("scripts/test", "--long", "unit-tests")
