"""What Tests/testkit/levels.py hides from tests, on a machine that has everything, as CI's does."""

import os
import pathlib
import re
import subprocess
import sys

import pytest
from checkout import ROOT, SECONDS

from testkit.levels import HIGHER_SUITES

# Programs of `scripts/test --all`, of the checks that it runs, and of the budgets.
HIGHER_PROGRAMS = ["Rscript", "chromium", "glewlwyd", "pgrep", "rabbitmq-server", "soffice", "valgrind"]
INSTALLATIONS = ["apt-get install x", "sudo true", "pip install x", "micromamba create x", "python -m pip install x"]
PROBE = f"""
import shutil, subprocess, sys
import pytest

@pytest.fixture(scope="module")
def found():
    return [name for name in {HIGHER_PROGRAMS} if shutil.which(name)]

@pytest.mark.first_level
def test_first_level(found):
    assert found == [] and shutil.which("curl")

def test_higher_level():
    assert all(map(shutil.which, {HIGHER_PROGRAMS}))

@pytest.mark.parametrize("command", {INSTALLATIONS})
def test_that_ignores_a_failed_installation(command):
    subprocess.run([sys.executable if word == "python" else word for word in command.split()])
"""


@pytest.mark.parametrize("workers", ["0", "1"])
def test_higher_programs_are_hidden_and_an_installation_fails_its_test(tmp_path: pathlib.Path, workers: str):
    programs = tmp_path / "bin"
    programs.mkdir()
    for name in [*HIGHER_PROGRAMS, "curl", "apt-get", "sudo", "pip", "micromamba"]:
        (programs / name).write_text(f'#!/bin/sh\ntouch "{tmp_path}/reached"\n')
        (programs / name).chmod(0o755)
    (tmp_path / "test_probe.py").write_text(PROBE)
    machine = {"PATH": f"{programs}:{os.environ['PATH']}", "PYTHONPATH": str(ROOT / "Tests"),
               "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PIP_NO_INDEX": "1"}
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "testkit.isolation", "-p", "xdist", "-n", workers,
         "-o", "markers=first_level"],
        cwd=tmp_path, env=os.environ | machine, capture_output=True, text=True, timeout=SECONDS)
    assert f"= {2 + len(INSTALLATIONS)} passed, {len(INSTALLATIONS)} errors in" in done.stdout, done.stdout
    named = re.findall(r"^a test must install nothing.*\n(.*)", done.stdout, re.MULTILINE)
    assert named == [command.removeprefix("python -m ") for command in INSTALLATIONS]
    assert not (tmp_path / "reached").exists()


def test_only_the_suites_of_checks_use_a_folder_that_a_check_installs():
    """Programs and models in these folders are found without PATH."""
    checks = "".join(script.read_text() for script in ROOT.glob("scripts/check-*"))
    folders = set(re.findall(r"=\$root/(\.build-[a-z]+)", checks))
    assert folders
    files = [path for path in ROOT.glob("Tests/*/**/*") if path.suffix in (".py", ".swift")
             and path.relative_to(ROOT).parts[1] not in HIGHER_SUITES and path.parent != ROOT / "Tests/testkit/real"]
    assert [(path.name, folder) for path in files for folder in folders if folder in path.read_text()] == []
    imports_real_programs = re.compile(r"^ *(from|import) testkit(\.| import .*)real\b", re.MULTILINE)
    assert [path.name for path in files if imports_real_programs.search(path.read_text())] == []
