"""New addresses, old backups and long absences of labs. Each finding goes when its command is run as printed."""

import json
import pathlib
import shutil
import subprocess
from collections.abc import Iterator

import pytest
from cryptography import x509

from testkit.processes import wait_for
from testkit.rigs import namespace
from testkit.rigs.lab import SECONDS
from testkit.rigs.labs import MESH_PORT, Labs, SharingLab
from testkit.rigs.year import INVITE, JOIN, REACH, Year, advised, answers, call, findings, run_as_printed


@pytest.fixture
def labs(tmp_path: pathlib.Path) -> Iterator[list[SharingLab]]:
    with Labs(tmp_path) as labs:
        yield labs.all


@pytest.fixture
def year(labs: list[SharingLab], tmp_path: pathlib.Path) -> Year:
    return Year(labs[:2], tmp_path)


def await_advice(lab: SharingLab, pattern: str) -> str:
    return wait_for(f"{lab.name} advises {pattern}", lambda: advised(lab, pattern), SECONDS)[0]


def await_finding(lab: SharingLab, words: str) -> dict:
    return wait_for(words, lambda: [each for each in findings(lab) if words in each["what"]], SECONDS)[0]


def certified_addresses(lab: SharingLab) -> list[str]:
    newest = max(lab.shared.glob("*node.pem"), key=lambda path: path.stat().st_mtime)
    names = x509.load_pem_x509_certificate(newest.read_bytes()).extensions.get_extension_for_class(
        x509.SubjectAlternativeName
    )
    return [str(address) for address in names.value.get_values_for_type(x509.IPAddress)]


def totals(lab: SharingLab) -> dict[str, int]:
    rows = [line.split(",") for line in lab.run("usage", "sites", "--csv").splitlines()[1:]]
    return {way: sum(int(row[3]) for row in rows if row[2] == way) for way in ("served", "received")}


def await_mirrored_usage(one: SharingLab, other: SharingLab) -> None:
    def is_mirrored() -> bool:
        ours, theirs = totals(one), totals(other)
        assert ours == {"served": theirs["received"], "received": theirs["served"]}
        return ours["served"] > 0

    wait_for("the usage mirrors", is_mirrored, SECONDS)


def test_running_nodes_follow_their_addresses(year: Year) -> None:
    for lab in year.labs:
        year.move(lab)
        wait_for("its certificate has it", lambda lab=lab: lab.host.address in certified_addresses(lab), SECONDS)
        year.await_federation()


def test_where_both_have_moved_one_command_helps(year: Year) -> None:
    founder, member = year.labs
    for lab in year.labs:
        # As release 0.4.0 left it.
        (lab.shared / "state/address.json").unlink()
    year.switch_off(0, moving=year.labs)
    command = await_advice(founder, REACH)
    assert [finding["name"] for finding in findings(member)] == ["address"]
    assert "expected HOST:PORT" in member.attempt("federation", "reach", founder.host.address).stderr
    assert "check the address" in member.attempt("federation", "reach", f"{founder.host.address}:9").stderr
    assert run_as_printed(member, command).returncode == 0
    year.await_federation()
    year.switch_off(0, moving=[])
    year.await_federation()


def test_a_host_name_outlasts_both_addresses(labs: list[SharingLab], tmp_path: pathlib.Path) -> None:
    year = Year(labs[:2], tmp_path, has_names=True)
    assert f'"ada:{MESH_PORT}"' in labs[1].settings.read_text()
    year.switch_off(0, moving=year.labs)
    year.await_federation()


@pytest.mark.long
def test_a_founder_that_has_moved_finds_its_expired_members(labs: list[SharingLab], tmp_path: pathlib.Path) -> None:
    year = Year(labs, tmp_path)
    year.switch_off(33, moving=[year.founder])
    year.await_federation()


@pytest.mark.long
def test_an_expired_member_names_its_new_address(year: Year) -> None:
    founder, member = year.labs
    year.switch_off(33, moving=year.labs)
    await_finding(member, "is not renewed")
    assert run_as_printed(founder, await_advice(member, REACH)).returncode == 0
    year.await_federation()


def test_an_address_behind_nat_stays_and_a_lost_one_is_a_finding(labs: list[SharingLab]) -> None:
    forwarded, direct, _ = labs
    for lab, options in (forwarded, ["--address", f"192.0.2.7:{MESH_PORT}"]), (direct, []):
        lab.share()
        lab.run("federation", "invite", "curie", *options)
    forwarded.restart()
    assert json.loads(forwarded.run("federation", "invite", "dirac", "--json"))["address"] == f"192.0.2.7:{MESH_PORT}"
    assert findings(forwarded) == []

    namespace.run(*direct.host.command("ip", "address", "flush", "dev", "eth0"))
    await_finding(direct, f"no longer has the address {direct.host.address}")
    namespace.run(*direct.host.command("ip", "address", "add", f"{direct.host.address}/28", "dev", "eth0"))
    wait_for("the finding goes", lambda: not findings(direct), SECONDS)


def test_two_sites_share_a_machine_with_a_public_address(labs: list[SharingLab]) -> None:
    first, second, _ = labs
    namespace.run(*first.host.command("ip", "address", "flush", "dev", "eth0"))
    first.host.address = "192.0.2.7"
    namespace.run(*first.host.command("ip", "address", "add", "192.0.2.7/28", "dev", "eth0"))
    first.share()
    second.host = first.host
    second.start("share")
    second.join(first, "--offer-models")
    wait_for("both are alive", lambda: "2 nodes alive" in second.run("status"), SECONDS)
    wait_for("nothing is wrong", lambda: findings(first) == findings(second) == [], SECONDS)


def test_after_two_months_both_sides_name_the_way_back(year: Year) -> None:
    founder, member = year.labs
    year.switch_off(63, moving=[])
    invite, join = await_advice(founder, INVITE), await_advice(member, JOIN)
    assert len(findings(founder)) == len(findings(member)) == 1
    other_invitation = run_as_printed(founder, invite).stdout
    assert run_as_printed(member, join, stdin=run_as_printed(founder, invite).stdout).returncode == 0
    year.await_federation()
    assert "alice" in member.run("users", "list")
    assert [each["node"] for each in call(founder, "/mesh/federation").json()["revocations"]] == ["bohr"]

    # Another open invitation is still valid, but not for the name of a node that answers.
    options = ["federation", "join", "-", "--directory", "second"]
    assert "and answers" in member.attempt(*options, "--node", "bohr", stdin=other_invitation).stderr
    member.run(*options, "--node", "second", stdin=other_invitation)


def test_an_old_backup_returns_with_its_usage(year: Year) -> None:
    founder, member = year.labs
    year.restore_old_backup(member)
    assert "newer certificate" in await_finding(founder, "wants to return")["what"]
    year.await_federation(year.follow_advice)
    await_mirrored_usage(founder, member)
    assert "no disputes" in member.run("usage", "disputes")


def test_usage_mirrors_after_a_damaged_file(year: Year) -> None:
    founder, member = year.labs
    await_mirrored_usage(founder, member)
    member.stop()
    (member.shared / "state/usage.db").write_bytes(b"")
    year.start(member)
    await_mirrored_usage(founder, member)
    assert "restored:ada/ada" in member.run("usage", "--by", "key")

    removal = await_finding(member, "usage.db")["advice"].partition("then: ")[2]
    subprocess.run(removal, shell=True, check=True, timeout=SECONDS)
    year.await_federation()


def test_usage_that_the_other_site_has_summed_up_is_a_difference(year: Year) -> None:
    founder, member = year.labs
    await_mirrored_usage(founder, member)
    founder.add_setting("accounts: { requestDays: 1 }")
    for lab in year.labs:
        lab.stop()
    for path in member.shared.glob("state/usage.db*"):
        path.unlink()
    year.set_days(3)
    year.clocks[founder].confirm(founder.shared / "state")
    for lab in year.labs:
        year.start(lab)
    wait_for("the days differ", lambda: member.run("usage", "disputes").count(" day 2") == 2, SECONDS)


@pytest.mark.long
def test_two_machines_from_one_backup_are_a_finding(year: Year, labs: list[SharingLab]) -> None:
    founder, member, twin = labs
    backup = year.folder / "backup"
    member.run("backup", backup)
    twin.run("restore", backup)
    shutil.rmtree(backup)
    twin.start("share")
    for lab in labs:
        await_finding(lab, "two machines run as bohr/bohr")
    twin.kill()
    year.await_federation()
    assert answers(founder, member)
