"""The unmodified agent of Globus Compute, with RabbitMQ and real Slurm. scripts/check-globus runs these tests."""

import os

import pytest

pytest_plugins = ["testkit.isolation"]


def pytest_configure(config: pytest.Config) -> None:
    if os.getppid() != 1 and not hasattr(config, "workerinput"):
        raise pytest.UsageError("these tests kill agents and need namespaces of their own: run scripts/check-globus")


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in terminalreporter.getreports("passed"):
        for name, value in report.user_properties:
            terminalreporter.line(f"{name:<52} {value}")
