"""Real clients and a real inference server. scripts/check-clients installs them and runs these tests."""

import pathlib
import signal

import pytest

from testkit.rigs.harness import ROOT

pytest_plugins = ["testkit.isolation"]


def pytest_configure(config: pytest.Config) -> None:
    with open("/proc/self/net/route") as routes:
        if len(routes.readlines()) > 1:
            raise pytest.UsageError("clients call their makers where they can: run scripts/check-clients")
    # A shell's background processes ignore SIGINT, and so would every process started here.
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture(scope="session")
def installed() -> pathlib.Path:
    return ROOT / ".build-clients"


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    rows = [dict(report.user_properties) for report in terminalreporter.getreports("passed") if report.user_properties]
    for row in [{name: name for name in rows[0]}, *rows] if rows else []:
        terminalreporter.line("".join(f"{value!s:<14}" for value in row.values()).rstrip())
