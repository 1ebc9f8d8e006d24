"""A pytest plugin that makes every machine look like a new one to the first level of scripts/test.

CI installs the programs of all levels first, so by itself it would not notice a test that needs too much. Here a test
with the marker `first_level` finds no program that only another level installs. A test that calls an installer fails.

isolation.py imports this module before pytest loads it: PYTEST_DONT_REWRITE
"""

import os
import pathlib
import re
import shlex
import tempfile
from collections.abc import Iterator

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[2]
#: Only the scripts `check-*` run these suites. Their real programs see the machine's own PATH.
HIGHER_SUITES = {"Agent", "Clients", "Cluster", "Packages", "Providers", "Servers"}
FIRST_LEVEL_LIST = ROOT / "Tests/Mesh/first_level.txt"
INSTALLERS = ["apt", "apt-get", "conda", "dnf", "micromamba", "pip", "pip3", "sudo", "uv", "zypper"]
#: Needs that come with Swift, with Linux or with a need of the first level.
ALWAYS_PRESENT = {"cc", "python3", "readelf", "taskset"}
#: The programs that a need of scripts/lib.sh brings, unless that is one program of its own name.
PROGRAMS_OF_NEED = {
    "chromium": ["chromium", "chromium-browser"],
    "lemonldap-ng": ["plackup"],
    "pgrep": ["free", "kill", "pgrep", "pkill", "ps", "sysctl", "top", "uptime", "vmstat", "watch"],
    "r-httr": ["R", "Rscript"],
    "rabbitmq-server": ["erl", "rabbitmq-server", "rabbitmqctl"],
    "slurm": ["munge", "munged", "slurmctld", "slurmd"],
    "soffice": ["libreoffice", "localc", "soffice"],
}


def read_first_level(text: str) -> dict[str, list[str]]:
    """The tests of each page, as `FOLDER/FILE::FUNCTION`."""
    tests_by_page: dict[str, list[str]] = {}
    tests: list[str] = []
    for line in text.splitlines():
        if line.startswith(" "):
            tests.append(line.strip())
        elif line and not line.startswith("#"):
            tests = tests_by_page.setdefault(line, [])
    return tests_by_page


def first_level_needs() -> set[str]:
    text = (ROOT / "scripts/lib.sh").read_text()
    return set(" ".join(re.findall(r'^(?:build|test)_needs="([^"]*)"', text, re.MULTILINE)).split())


def higher_needs() -> set[str]:
    """What any script installs beyond the first level. It is read from the scripts, so that a new need counts too."""
    needs: set[str] = set()
    for script in [*ROOT.glob("scripts/*"), *ROOT.glob("scripts/levels/*")]:
        if script.is_file() and script.suffix in ("", ".sh"):
            text = script.read_text().replace("\\\n", "")
            for words in re.findall(r"^[^#\n]*\b(?:require|try_install|install_\w+_needs) ([\w $-]+)", text, re.M):
                needs |= {word for word in words.split() if not word.startswith("$")}
    return needs - first_level_needs() - ALWAYS_PRESENT


def without_programs(programs: set[str], path: str, folder: pathlib.Path) -> str:
    """`path`, in which each directory with one of `programs` is replaced by one with links to its other programs."""
    directories = []
    for directory in dict.fromkeys(map(os.path.realpath, filter(os.path.isabs, path.split(os.pathsep)))):
        try:
            names = set(os.listdir(directory))
        except OSError:
            continue
        if names & programs:
            links = folder / f"bin-{len(directories)}"
            links.mkdir()
            for name in names - programs:
                (links / name).symlink_to(os.path.join(directory, name))
            directory = str(links)
        directories.append(directory)
    return os.pathsep.join(directories)


class InstallerTraps:
    """Stand-ins for the installers, which note their command lines and fail."""

    def __init__(self, folder: pathlib.Path):
        self.log = folder / "installations"
        self.programs = folder / "installers"
        self.modules = folder / "modules"
        self.log.touch()
        # Some tests run programs as another user.
        self.log.chmod(0o666)
        self.programs.mkdir()
        for name in INSTALLERS:
            (self.programs / name).write_text(f'#!/bin/sh\necho {name} "$@" >>{shlex.quote(str(self.log))}\nexit 1\n')
            (self.programs / name).chmod(0o755)
        # For `python -m pip`, also in a virtual environment.
        self.modules.mkdir()
        (self.modules / "pip.py").write_text(
            f"import os, sys\nos.execv({str(self.programs / 'pip')!r}, ['pip', *sys.argv[1:]])\n")

    def take_calls(self) -> list[str]:
        calls = self.log.read_text().splitlines()
        self.log.write_text("")
        return calls


installer_traps = pytest.StashKey[InstallerTraps]()
first_level_path = pytest.StashKey[str]()


def pytest_sessionstart(session: pytest.Session) -> None:
    """Each worker of xdist has its own traps, so that a call is charged to the test that made it."""
    folder = tempfile.TemporaryDirectory(prefix="meshnode-levels-", ignore_cleanup_errors=True)
    session.config.add_cleanup(folder.cleanup)
    os.chmod(folder.name, 0o755)
    hidden = {program for need in higher_needs() for program in PROGRAMS_OF_NEED.get(need, [need])}
    session.config.stash[installer_traps] = InstallerTraps(pathlib.Path(folder.name))
    session.config.stash[first_level_path] = without_programs(hidden, os.environ["PATH"], pathlib.Path(folder.name))


def environment_of(item: pytest.Item) -> dict[str, str]:
    if item.path.parent.name in HIGHER_SUITES:
        return {}
    traps = item.config.stash[installer_traps]
    path = item.config.stash[first_level_path] if item.get_closest_marker("first_level") else os.environ["PATH"]
    return {"PATH": f"{traps.programs}:{path}", "PYTHONPATH": f"{traps.modules}:{os.environ['PYTHONPATH']}"}


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """A hook, because a fixture would begin only after the fixtures of the whole module."""
    with pytest.MonkeyPatch.context() as patch:
        for name, value in environment_of(item).items():
            patch.setenv(name, value)
        return (yield)


@pytest.fixture(autouse=True)
def nothing_is_installed(pytestconfig: pytest.Config) -> Iterator[None]:
    yield
    if calls := pytestconfig.stash[installer_traps].take_calls():
        pytest.fail("a test must install nothing: give the script a stand-in for\n" + "\n".join(calls), pytrace=False)
