"""Each finding goes when its command is run as printed. test_year.py has those of addresses and expired members."""

import pathlib
from collections.abc import Iterator

import pytest

from testkit.processes import wait_for
from testkit.rigs.lab import SECONDS
from testkit.rigs.labs import Labs, SharingLab
from testkit.rigs.sites import DAY
from testkit.rigs.year import Year, advised, call, findings, run_as_printed


@pytest.fixture
def year(tmp_path: pathlib.Path) -> Iterator[Year]:
    with Labs(tmp_path) as labs:
        yield Year(labs.all[:2], tmp_path)


def follow(lab: SharingLab, pattern: str) -> None:
    command = wait_for(f"the advice {pattern}", lambda: advised(lab, pattern), SECONDS)[0]
    wait_for(f"{command} works", lambda: run_as_printed(lab, command).returncode == 0, SECONDS)
    wait_for("no finding is left", lambda: findings(lab) == [], SECONDS)


def test_what_an_operator_has_caused(year: Year) -> None:
    founder, member = year.labs
    member.run("drain")
    follow(member, "meshnode undrain")

    member.run("isolate", "--reason", "a drill")
    follow(member, "meshnode isolate --off")

    settings = founder.settings.read_text()
    founder.settings.write_text(settings.replace('"https://ada:', '"https://llm.example.org:'))
    founder.run("reload")
    follow(founder, r"meshnode hostname \S+")

    founder.run("federation", "revoke", "bohr", "--reason", "a drill")
    follow(member, "meshnode federation leave")


def test_what_time_has_caused(year: Year) -> None:
    founder, member = year.labs
    key = founder.run("keys", "create", "script", "--days", 7)
    founder.ask(key=key).raise_for_status()
    follow(founder, r"meshnode keys extend [^,;]+")

    # The member fails to renew, and would try again only after a long pause.
    founder.stop()
    for clock in year.clocks.values():
        clock.set(28 * DAY + 3600)
    wait_for("a renewal fails", lambda: call(member, "/mesh/federation").json()["self"]["failedRenewals"], SECONDS)
    year.start(founder)
    follow(member, "meshnode federation renew")
