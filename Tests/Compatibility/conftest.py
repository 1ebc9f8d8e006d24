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
    if "released" in item.fixturenames:
        item.add_marker(pytest.mark.releases)


def pytest_collection_finish(session: pytest.Session) -> None:
    """Obtains the program before the first test, because a build takes longer than a test may."""
    is_needed = any(item.get_closest_marker("releases") for item in session.items)
    if is_needed and not session.config.option.collectonly:
        releases.obtain_program()


@pytest.fixture(scope="session")
def released() -> pathlib.Path:
    """The last release's program. Tests get it only from here, which gives them the marker `releases`."""
    done = releases.obtain_program()
    if done.returncode != 0:
        pytest.fail(f"no program of release {releases.LAST_RELEASE}:\n{done.stderr[-4000:]}", pytrace=False)
    return pathlib.Path(done.stdout.removesuffix("\n"))
