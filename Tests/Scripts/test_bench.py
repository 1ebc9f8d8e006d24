"""What scripts/bench lists, installs and starts. Python and the other scripts are stand-ins that print their calls."""

import re

import pytest
from checkout import ROOT, Checkout

ECHO = '#!/bin/sh\necho "${0##*/} $* on ${MESHNODE:-nothing}"\n'
DOCUMENTED = sorted(re.findall(r"^## (.*)", (ROOT / "Benchmarks/README.md").read_text(), re.MULTILINE))


@pytest.fixture
def project(checkout: Checkout) -> Checkout:
    for path in (".build-venv/bin/python", checkout.stand_ins / "python3"):
        checkout.write_program(path, ECHO)
    for path in ("Tests/testkit/requirements.txt", ".build-venv/installed"):
        checkout.write(path, "")
    checkout.environment.pop("MESHNODE", None)
    return checkout


def test_the_list_has_a_line_for_each_documented_benchmark(project: Checkout):
    lines = project.run("scripts/bench").partition("\n\n")[2].splitlines()
    assert [line.split()[0] for line in lines] == DOCUMENTED
    assert max(map(len, lines)) <= 100


@pytest.mark.parametrize("name", DOCUMENTED)
def test_help_needs_no_build_and_names_code_that_exists(project: Checkout, name: str):
    project.set_missing_needs("nginx", "wrk", "valgrind", "ip")
    words = project.run("scripts/bench", name, "--help").split()
    assert project.builds() == []
    if words[0] != "usage:":
        path = f"Benchmarks/{words[2].replace('.', '/')}.py" if words[1] == "-m" else words[1]
        assert f'prog="scripts/bench {name}"' in (ROOT / path).read_text()


def test_a_benchmark_gets_its_arguments_and_a_release_build(project: Checkout):
    output = project.run("scripts/bench", "proxy", "--seconds", "3")
    assert output == f"python3 Benchmarks/proxy.py --seconds 3 on {project.root}/.build/release/meshnode\n"
    [build] = project.builds()
    assert "--static-swift-stdlib" in build


@pytest.mark.parametrize(("arguments", "environment"), [
    (["--program", "old"], {}), (["--program=old"], {}), ([], {"MESHNODE": "old"})])
def test_a_given_program_is_not_built(project: Checkout, arguments: list[str], environment: dict[str, str]):
    assert "old" in project.run("scripts/bench", "budgets", *arguments, **environment)
    assert project.builds() == []


def test_what_is_missing_is_named_before_the_build(project: Checkout):
    project.set_missing_needs("valgrind")
    project.write_program(project.stand_ins / "id", "#!/bin/sh\necho 0\n")
    project.write_program(project.stand_ins / "apt-get", "#!/bin/sh\nexit 1\n")
    assert "Missing: valgrind" in project.run("scripts/bench", "growth", status=1)
    assert project.builds() == []


def test_an_unknown_name_is_refused(project: Checkout):
    assert 'unknown benchmark "prox": run scripts/bench' in project.run("scripts/bench", "prox", status=1)
