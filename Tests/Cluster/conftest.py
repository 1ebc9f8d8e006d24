"""Real Slurm and OpenPBS. scripts/check-slurm and scripts/check-pbs run these tests. Each file gets its own cluster."""

import os
import pathlib

import pytest

pytest_plugins = ["testkit.isolation"]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--openpbs", type=pathlib.Path, help="a built tree of OpenPBS, which then takes Slurm's place")


def pytest_configure(config: pytest.Config) -> None:
    if os.geteuid() != 0:
        raise pytest.UsageError("Slurm's daemons need root: run scripts/check-slurm as root")


@pytest.fixture(scope="module")
def slurm():
    from testkit.real.slurm import Slurm
    with Slurm() as cluster:
        yield cluster


@pytest.fixture(scope="module")
def cluster(request):
    if built := request.config.getoption("--openpbs"):
        from testkit.real.pbs import PBS
        with PBS(built) as running:
            yield running
    else:
        yield request.getfixturevalue("slurm")


@pytest.fixture(autouse=True)
def empty_queue(cluster):
    yield
    cluster.clear()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in terminalreporter.getreports("passed"):
        for name, value in report.user_properties:
            terminalreporter.line(f"{name:<52} {value}")
