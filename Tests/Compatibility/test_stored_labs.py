"""The folders and the backup that a release's `share`, `federation join` and `backup` wrote go on working.

`write_labs.py` has the labs. A founder of 28bc51b4 could not take members, so 5c14c2cd has run on that one's folder.
"""

import json
import pathlib
import shutil
import time
from collections.abc import Iterator

import pytest
from releases import HERE, since
from stored_state import DOWN_SECONDS, extract
from write_labs import labs_at_fixed_addresses

from testkit.clients.chat import chat
from testkit.processes import wait_for
from testkit.rigs.lab import PORT, SECONDS
from testkit.rigs.labs import SharingLab
from testkit.rigs.sites import DAY, Clock
from testkit.rigs.year import REACH, Year, advised, answers, call, findings


class StoredYear(Year):
    """A year that begins when the release stopped. No lab runs yet, and `spare` is a new machine."""

    def __init__(self, release: str, labs: list[SharingLab], folder: pathlib.Path):
        extract(HERE / release / "labs.tar.gz", folder)
        self.stored = folder / "labs"
        self.made = json.loads((self.stored / "made.json").read_text())
        self.shift_seconds = self.made["madeAt"] + DOWN_SECONDS - int(time.time())
        self.founder, self.member, self.spare = labs
        self.labs = [self.founder, self.member]
        self.members = [self.member]
        self.has_names = False
        self.clock = Clock(folder)
        self.set_days(0)
        self.first_addresses = {lab: lab.host.address for lab in labs}
        for lab in labs:
            lab.environment |= self.clock.environment
        for lab in self.labs:
            shutil.copytree(self.stored / lab.name, lab.shared)

    def set_days(self, days: int) -> None:
        self.days = days
        self.clock.set(self.shift_seconds + days * DAY)


@pytest.fixture(params=since("28bc51b4"))
def year(request: pytest.FixtureRequest, tmp_path: pathlib.Path) -> Iterator[StoredYear]:
    with labs_at_fixed_addresses(tmp_path) as labs:
        yield StoredYear(request.param, labs, tmp_path)


def await_answer(lab: SharingLab, key: str) -> None:
    """On the lab's own machine, because the test's clock is not that of the API's certificate."""
    with lab.host.entered():
        wait_for(f"{lab.name} takes the key", lambda: chat(
            f"http://127.0.0.1:{PORT}", key, lab.model, max_tokens=4).raise_for_status(), SECONDS)


def test_a_backup_is_restored_on_a_new_machine(year: StoredYear):
    new = year.spare
    said = new.run("restore", year.stored / "backup")
    assert ("lacks the root key" in said) != (new.shared / "federation/root.key").exists()
    year.start(new)
    assert "alice" in new.run("users", "list")
    await_answer(new, year.made["keys"][year.founder.name])


@pytest.mark.parametrize("year", since("5c14c2cd"), indirect=True)
def test_addresses_are_followed(year: StoredYear):
    founder, member = year.labs
    year.start(founder)

    # The member has moved, and has lost its usage.
    year.move(member)
    for path in member.shared.glob("state/usage.db*"):
        path.unlink()
    year.start(member)
    wait_for("both answer", lambda: answers(founder, member) and answers(member, founder), SECONDS)
    wait_for("the usage is restored", lambda: "restored:" in member.run("usage", "--by", "key"), SECONDS)

    year.switch_off(0, moving=[founder, member])
    wait_for("status names the command", lambda: advised(founder, REACH), SECONDS)
    year.await_federation(year.follow_advice)


def test_week_long_certificates_are_replaced_at_once(year: StoredYear):
    for lab in year.labs:
        year.start(lab)
    for lab in year.labs:
        wait_for("it renews", lambda lab=lab: call(lab, "/mesh/federation").json()["self"]["renewals"], SECONDS)
    year.founder.stop()
    year.set_days(26)
    assert [finding for finding in findings(year.member) if finding["name"] == "certificate"] == []


def test_a_member_leaves_for_its_own_federation(year: StoredYear):
    founder, member = year.labs
    for lab in year.labs:
        year.start(lab)
        await_answer(lab, year.made["keys"][lab.name])
    wait_for("both answer", lambda: answers(founder, member) and answers(member, founder), SECONDS)

    member.run("hostname", "llm.example.org")
    member.run("federation", "leave")
    wait_for("the founder knows", lambda: call(founder, "/mesh/federation").json()["revocations"], SECONDS)
    assert call(member, "/mesh/topology").json()["federation"] == year.made["ownFederation"]
    assert (member.shared / "node.json5.before-join").read_text() == year.made["settingsBeforeJoin"]
    await_answer(member, year.made["keys"][member.name])

    founder.join(member)
    wait_for("the founder uses the model", lambda: answers(founder, member), SECONDS)
