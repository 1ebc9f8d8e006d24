"""The promises of a release to its users: CONTRIBUTING.md says what they are."""

import pathlib
import signal
import subprocess
import sys

import pytest

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "Mesh"))

import releases
from harness import PROGRAM

pytest_plugins = ["isolation"]


def pytest_configure(config: pytest.Config) -> None:
    if not PROGRAM.exists():
        raise pytest.UsageError(f"{PROGRAM} is not built; scripts/test builds it")
    # A shell's background processes ignore SIGINT, and so would every process started here.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # A build takes longer than a test may. xdist starts its workers after this, so they find the programs.
    for release in releases.RELEASES:
        try:
            releases.program(release)
        except subprocess.CalledProcessError:
            raise pytest.UsageError(f"no program of release {release}: see the message above") from None


@pytest.fixture(params=releases.RELEASES)
def release(request: pytest.FixtureRequest) -> str:
    """Each release's commit. A test that holds for some of them only parametrizes this name itself."""
    return request.param


@pytest.fixture
def released(release: str) -> pathlib.Path:
    """That release's program."""
    return releases.program(release)
