"""Real Slurm. scripts/check-slurm installs it and runs these tests. Each file gets a cluster of its own."""

import os
import pathlib
import sys

import pytest

sys.path += [str(pathlib.Path(__file__).resolve().parents[1] / name) for name in ("Mesh", "Servers")]

pytest_plugins = ["isolation"]


def pytest_configure(config: pytest.Config) -> None:
    if os.geteuid() != 0:
        raise pytest.UsageError("Slurm's daemons need root: run scripts/check-slurm as root")


@pytest.fixture(scope="module")
def slurm():
    from slurm import Slurm
    with Slurm() as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def empty_queue(slurm):
    yield
    slurm.clear()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in terminalreporter.getreports("passed"):
        for name, value in report.user_properties:
            terminalreporter.line(f"{name:<52} {value}")
