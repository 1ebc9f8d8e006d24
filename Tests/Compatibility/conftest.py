"""The promises of a release to its users: CONTRIBUTING.md says what they are."""

import pathlib
import signal

import pytest
import releases

from testkit.rigs.harness import PROGRAM

pytest_plugins = ["testkit.isolation"]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--life-seed", type=int, action="append", help="a long walk of test_life.py, in place of new ones")


def pytest_configure(config: pytest.Config) -> None:
    if not PROGRAM.exists():
        raise pytest.UsageError(f"{PROGRAM} is not built; scripts/test builds it")
    # A shell's background processes ignore SIGINT, and so would every process started here.
    signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_itemcollected(item: pytest.Function) -> None:
    if "released_programs" in item.fixturenames:
        item.add_marker(pytest.mark.releases)
    if item.get_closest_marker("slow_per_release") and item.callspec.params["release"] in releases.RELEASES[1:-1]:
        item.add_marker(pytest.mark.long)


def pytest_collection_finish(session: pytest.Session) -> None:
    """Obtains the programs before the first test, because a build takes longer than a test may."""
    is_needed = any(item.get_closest_marker("releases") for item in session.items)
    if is_needed and not session.config.option.collectonly:
        for release in releases.RELEASES:
            releases.obtain_program(release)


@pytest.fixture(params=releases.RELEASES)
def release(request: pytest.FixtureRequest) -> str:
    """Each release's commit. A test that holds for some of them only parametrizes this name itself."""
    return request.param


@pytest.fixture(scope="session")
def released_programs() -> dict[str, pathlib.Path]:
    """Each release's program, by its commit. Tests get them only from here, which gives them the marker `releases`."""
    programs = {}
    for release in releases.RELEASES:
        done = releases.obtain_program(release)
        if done.returncode != 0:
            pytest.fail(f"no program of release {release}:\n{done.stderr[-4000:]}", pytrace=False)
        programs[release] = pathlib.Path(done.stdout.removesuffix("\n"))
    return programs


@pytest.fixture
def released(released_programs: dict[str, pathlib.Path], release: str) -> pathlib.Path:
    """That release's program."""
    return released_programs[release]
