"""What happens to a federation of labs in a year, and an operator who does only what `meshnode status` says."""

import json
import pathlib
import random
import re
import shutil
import subprocess
from collections.abc import Callable

import httpx

from testkit.clients.chat import bearer
from testkit.processes import wait_for
from testkit.rigs import namespace
from testkit.rigs.lab import PORT, SECONDS, question
from testkit.rigs.labs import MESH_PORT, SharingLab
from testkit.rigs.sites import DAY, Clock

#: A host's two addresses are this far apart, within its network.
ADDRESS_STEP = 8
INVITE = r"meshnode federation invite \S+ --add-nodes"
JOIN = r"meshnode federation join - --directory \S+"
REACH = r"meshnode federation reach \d\S+"
#: The finding of a wrong clock stays for three minutes.
RECOVERY_SECONDS = 300


def findings(lab: SharingLab) -> list[dict]:
    """Without those about failed requests, which stay for 15 minutes."""
    all_findings = json.loads(lab.run("status", "--json"))["findings"]
    return [finding for finding in all_findings if finding["name"] not in ("request", "site")]


def advised(lab: SharingLab, pattern: str) -> list[str]:
    """The commands of that form in the lab's status."""
    return [command for finding in findings(lab) for command in re.findall(pattern, finding.get("advice") or "")]


def run_as_printed(lab: SharingLab, command: str, stdin: str = "") -> subprocess.CompletedProcess:
    return lab.attempt(*command.split()[1:], stdin=stdin)


def call(lab: SharingLab, path: str, **body: object) -> httpx.Response:
    """As the operator, on the lab's own machine: the test's clock may not be that of the API's certificate."""
    headers = bearer((lab.shared / "operator.token").read_text().strip())
    with lab.host.entered():
        url = f"http://127.0.0.1:{PORT}{path}"
        return httpx.request("POST" if body else "GET", url, headers=headers, timeout=SECONDS, **body)


def answers(lab: SharingLab, other: SharingLab) -> bool:
    return call(lab, "/v1/chat/completions", json=question(other.model)).status_code == 200


class Year:
    """The first lab founds the federation, and the others join it."""

    def __init__(self, labs: list[SharingLab], folder: pathlib.Path, has_names: bool = False):
        self.labs, self.folder, self.has_names = labs, folder, has_names
        self.founder, *self.members = labs
        self.days = 0
        self.clocks = {lab: Clock(folder, name=lab.name) for lab in labs}
        self.first_addresses = {lab: lab.host.address for lab in labs}
        self.write_hosts()
        for lab in labs:
            lab.environment |= self.clocks[lab].environment
            lab.share()
        for member in self.members:
            member.join(self.founder, "--offer-models")
        self.await_federation()

    def write_hosts(self) -> None:
        names = "".join(f"{lab.host.address} {lab.name}\n" for lab in self.labs if self.has_names)
        pathlib.Path(self.founder.files["/etc/hosts"]).write_text(f"127.0.0.1 localhost\n{names}")

    def start(self, lab: SharingLab) -> None:
        lab.start("share")

    def set_days(self, days: int) -> None:
        self.days = days
        for clock in self.clocks.values():
            clock.set(days * DAY)

    def move(self, lab: SharingLab) -> None:
        """Gives a lab its other address."""
        first = self.first_addresses[lab]
        network, _, last = first.rpartition(".")
        lab.host.address = f"{network}.{int(last) + ADDRESS_STEP}" if lab.host.address == first else first
        namespace.run(*lab.host.command("ip", "address", "flush", "dev", "eth0"))
        namespace.run(*lab.host.command("ip", "address", "add", f"{lab.host.address}/28", "dev", "eth0"))
        self.write_hosts()

    def switch_off(self, days: int, moving: list[SharingLab]) -> None:
        """All labs are off for so long, and some have new addresses afterwards."""
        for lab in self.labs:
            lab.stop()
        for lab in moving:
            self.move(lab)
        self.set_days(self.days + days)
        for lab in self.labs:
            self.start(lab)

    def boot_with_wrong_clock(self, lab: SharingLab, ahead_days: int) -> None:
        lab.stop()
        self.clocks[lab].set((self.days + ahead_days) * DAY)
        self.start(lab)
        lab.stop()
        self.set_days(self.days)
        self.start(lab)

    def leap(self, lab: SharingLab, ahead_days: int) -> None:
        """A running lab's clock is wrong until it has lost the others."""
        self.clocks[lab].set((self.days + ahead_days) * DAY)
        wait_for(f"{lab.name} is alone", lambda: " 1 node alive" in lab.run("status"), SECONDS)
        self.set_days(self.days)

    def restore_old_backup(self, member: SharingLab) -> None:
        """The member renews its certificate after the backup, and then loses its disk."""
        backup = self.folder / "backup"
        member.run("backup", backup)
        for _ in range(2):
            self.set_days(self.days + 16)
            for lab in self.labs:
                wait_for(f"{lab.name} renews", lambda lab=lab: lab.run("federation", "renew"), SECONDS)
        self.await_federation()
        member.kill()
        shutil.rmtree(member.shared)
        member.run("restore", backup)
        shutil.rmtree(backup)
        self.start(member)

    def follow_advice(self) -> None:
        for lab in self.labs:
            for command in advised(lab, REACH):
                run_as_printed(next(other for other in self.labs if other is not lab), command)
        for member in self.members:
            for command in advised(member, "meshnode federation reach HOST:PORT"):
                run_as_printed(member, command.replace("HOST:PORT", f"{self.founder.host.address}:{MESH_PORT}"))
            for join, invite in zip(advised(member, JOIN), advised(member, INVITE)):
                run_as_printed(member, join, stdin=run_as_printed(self.founder, invite).stdout)

    def await_federation(self, meanwhile: Callable[[], None] = lambda: None) -> None:
        """Waits until each lab uses all models, and none has a finding."""

        def works() -> bool:
            meanwhile()
            found = {lab.name: findings(lab) for lab in self.labs}
            assert not any(found.values()), found
            return all(answers(lab, other) for lab in self.labs for other in self.labs)

        wait_for("the federation works", works, RECOVERY_SECONDS)

    def step(self, chance: random.Random) -> None:
        """One random event, and the way back."""
        lab, member = chance.choice(self.labs), chance.choice(self.members)
        moving = [each for each in self.labs if chance.random() < 0.4]
        days = chance.choice([0, 33, 63])
        events = {
            f"{lab.name} gets a new address": lambda: self.move(lab),
            f"{days} days off, and new addresses for {[each.name for each in moving]}": lambda: self.switch_off(
                days, moving
            ),
            f"{lab.name} boots with next year's date": lambda: self.boot_with_wrong_clock(lab, 365),
            f"the clock of {lab.name} leaps": lambda: self.leap(lab, 68),
            f"{member.name} is restored from an old backup": lambda: self.restore_old_backup(member),
        }
        name = chance.choice(list(events))
        print(f"day {self.days}: {name}")
        day, keys = self.days, self.key_owners()
        events[name]()
        self.await_federation(self.follow_advice)
        assert self.days > day or self.key_owners() == keys

    def key_owners(self) -> list[str]:
        """The labs that have the key of their first day."""
        return [lab.name for lab in self.labs if "alice" in lab.run("keys", "list", "--all")]
