"""A seeded walk over the lives of three labs, and what must hold after each of its steps."""

import dataclasses
import itertools
import json
import pathlib
import random
import re
import shutil
from collections.abc import Callable, Iterator

from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM
from testkit.rigs.lab import SECONDS
from testkit.rigs.labs import MESH_PORT, SharingLab

#: Where a command can be killed: a function, and the last of its calls that is chosen. It sleeps while a node restarts.
KILL_POINTS = [("rename", 6), ("connect", 2), ("usleep", 8)]
KILL_SHARE = 0.5
RELEASED_SHARE = 0.35


@dataclasses.dataclass(eq=False)
class Site:
    """What the walk expects of a lab."""

    lab: SharingLab
    federation: str
    #: Its name in that federation.
    name: str
    is_authority: bool = True
    is_revoked: bool = False
    offers_model: bool = True
    #: Whether it offered its model before it joined, which `leave` brings back.
    had_offer: bool = True
    keys: dict[str, str] = dataclasses.field(default_factory=dict)
    removed_keys: list[str] = dataclasses.field(default_factory=list)
    #: The labs that it has linked, by their federations' names at that time.
    links: dict[str, "Site"] = dataclasses.field(default_factory=dict)
    #: Members that have left its federation, and whom nobody could revoke.
    missed: set[str] = dataclasses.field(default_factory=set)
    answers: int = 0

    def __str__(self) -> str:
        return self.lab.name

    @property
    def is_upgraded(self) -> bool:
        return self.lab.program == PROGRAM


class Walk:
    def __init__(self, labs: list[SharingLab], released: pathlib.Path, seed: int):
        self.random = random.Random(seed)
        self.numbers = itertools.count(1)
        self.sites = []
        for lab in labs:
            if self.random.random() < RELEASED_SHARE:
                lab.program = released
            lab.share()
            self.sites.append(Site(lab, lab.federation, lab.name))
        print("with the release:", *(site for site in self.sites if not site.is_upgraded))

    def step(self) -> None:
        """Each kind of step is as likely as any other that is allowed, and a change of membership twice as likely."""
        allowed = list(self.allowed_steps())
        kinds = list(dict.fromkeys(kind for kind, _ in allowed))
        weights = [2 if kind in (self.join, self.leave) else 1 for kind in kinds]
        [chosen] = self.random.choices(kinds, weights)
        self.take(chosen, *self.random.choice([sites for kind, sites in allowed if kind == chosen]))

    def take(self, kind: Callable, *sites: Site) -> None:
        print(kind.__name__, *sites)
        kind(*sites)
        for site in self.sites:
            self.check(site)

    def allowed_steps(self) -> Iterator[tuple[Callable, list[Site]]]:
        for site in self.sites:
            yield self.remove_person if site.keys else self.add_person, [site]
            yield self.rename, [site]
            yield self.restore, [site]
            if not site.is_upgraded:
                yield self.upgrade, [site]
            if self.fellows(site) or not site.is_authority:
                yield self.leave, [site]
        for site, other in itertools.permutations(self.sites, 2):
            if site.is_authority and other in self.fellows(site):
                yield self.revoke, [site, other]
            if not (site.is_authority and other.is_authority) or other.federation in site.links:
                continue
            if not self.fellows(site):
                yield self.join, [site, other]
            if site.federation not in other.links:
                yield self.link, [site, other]

    def fellows(self, site: Site) -> list[Site]:
        members = [other for other in self.sites if other.federation == site.federation and not other.is_revoked]
        return [other for other in members if other is not site and site in members]

    def linked(self, site: Site) -> list[Site]:
        """A revoked site loses its links too, as soon as their nodes have heard of it."""
        return [
            other
            for federation, other in site.links.items()
            if other.federation == federation and site.federation in other.links and not site.is_revoked
        ]

    # Steps

    def cut_power(self, site: Site, *command: object, stdin: str = "") -> bool:
        """Sometimes kills a command and its node, and starts the node. Returns true if the command ends first."""
        call, last = self.random.choice(KILL_POINTS)
        count = self.random.randint(1, last)
        if self.random.random() >= KILL_SHARE:
            return False
        if not site.lab.interrupt(call, count, *command, stdin=stdin):
            return True
        print("  killed at", call, count)
        site.lab.kill()
        if site.lab.settings.exists():
            site.lab.share()
        return False

    def run(self, site: Site, *command: object) -> None:
        if not self.cut_power(site, *command):
            site.lab.run(*command)

    def add_person(self, site: Site) -> None:
        name = f"person{next(self.numbers)}"
        site.keys[name] = site.lab.run("users", "add", name, "--key")

    def remove_person(self, site: Site) -> None:
        name, key = site.keys.popitem()
        site.lab.run("users", "remove", name)
        site.removed_keys.append(key)

    def rename(self, site: Site) -> None:
        self.run(site, "hostname", f"name{next(self.numbers)}.example.org")

    def upgrade(self, site: Site) -> None:
        site.lab.program = PROGRAM
        site.lab.restart()

    def restore(self, site: Site) -> None:
        """The machine is lost, and its successor has another home folder."""
        lab = site.lab
        backup = lab.home.parent / f"backup{next(self.numbers)}"
        self.run(site, "backup", backup)
        lab.kill()
        shutil.rmtree(lab.home)
        lab.home = backup.with_name(f"home-of-{backup.name}")
        lab.home.mkdir()
        lab.environment["HOME"] = str(lab.home)
        self.run(site, "restore", backup)
        lab.share()

    def join(self, guest: Site, host: Site) -> None:
        name = self.random.choice([guest.lab.name, f"{guest}-group"])
        offers_model = self.random.random() < 0.7
        self.cut_power(host, "federation", "invite", name)
        invitation = host.lab.run("federation", "invite", name)
        command = ["federation", "join", "-", *["--offer-models"] * offers_model]
        self.cut_power(guest, *command, stdin=invitation)
        if guest.lab.federation != host.federation:
            guest.lab.run(*command, stdin=invitation)
        guest.federation = host.federation
        guest.name = name
        guest.is_authority = False
        guest.had_offer = guest.offers_model
        guest.offers_model &= offers_model

    def leave(self, site: Site) -> None:
        fellows = self.fellows(site)
        command = ["federation", "leave", "--json", *["--force"] * site.is_authority]
        self.cut_power(site, *command)
        report = json.loads(site.lab.run(*command))
        assert report["left"] == site.federation
        if any(site.is_authority or other.is_authority for other in fellows):
            assert "toRevoke" not in report
        else:
            for other in fellows:
                other.missed.add(site.lab.name)
        site.federation = report["federation"]
        site.name = report["site"]
        site.offers_model |= site.had_offer and not site.is_authority
        site.is_authority = True
        site.is_revoked = False
        site.missed.clear()

    def revoke(self, host: Site, guest: Site) -> None:
        self.run(host, "federation", "revoke", guest.name, "--reason", "the project has ended")
        guest.is_revoked = True

    def link(self, one: Site, other: Site) -> None:
        for site, partner in itertools.permutations([one, other]):
            lab = site.lab
            roots = re.findall(r'caFile"?: ?"([^"/]*ca\.pem)"', partner.lab.settings.read_text())[0]
            entry = {
                "federation": partner.federation,
                "caFile": str(shutil.copy(partner.lab.shared / roots, lab.home / f"{partner.federation}.pem")),
                "gateways": [f"{partner.lab.host.address}:{MESH_PORT}"],
                "takes": ["*"],
                "offers": {"models": ["*"]},
            }
            if not site.links:
                lab.add_setting("links: []")
            text = lab.settings.read_text().replace("links: [", f"links: [{json.dumps(entry)},")
            lab.settings.write_text(text.replace(f"127.0.0.1:{MESH_PORT}", f"{lab.host.address}:{MESH_PORT}"))
            site.links[partner.federation] = partner
            lab.restart()

    # What must hold

    def check(self, site: Site) -> None:
        lab = site.lab
        assert lab.federation == site.federation
        people = json.loads(lab.run("users", "list", "--json"))["users"]
        assert {person["name"] for person in people} == {"alice", *site.keys}
        for key in site.keys.values():
            assert lab.ask(key=key).status_code == 200
        for key in site.removed_keys:
            assert lab.ask(key=key).status_code == 401
        wait_for(f"{site} has no false finding", lambda: self.check_findings(site), SECONDS)
        for other in [site, *self.fellows(site), *self.linked(site)]:
            if other is site or other.offers_model:
                lab.use_model_of(other.lab)
                site.answers += 1
        rows = lab.request("/v1/usage?by=model").json()["rows"]
        assert sum(row["requests"] for row in rows) == site.answers, f"{site}: {site.answers} answers, but {rows}"

    def check_findings(self, site: Site) -> bool:
        findings = site.lab.findings()
        up = [other.federation for other in self.linked(site)]
        down = [f"the link with {federation} is down" for federation in site.links if federation not in up]
        required = ["is no longer a member"] if site.is_revoked else down
        lost = [other.lab.model for other in self.sites if site.is_revoked and other is not site]
        mixed = ["nodes run"] * any(other.is_upgraded != site.is_upgraded for other in self.fellows(site))
        allowed = [*required, *down, *lost, *mixed, *site.missed]
        assert all(any(part in finding for finding in findings) for part in required), findings
        assert all(any(part in finding for part in allowed) for finding in findings), findings
        return True
