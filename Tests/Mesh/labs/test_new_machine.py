"""A node of `meshnode share` comes back from a backup on a machine with another name, address and home."""

import json
import shutil
import signal
import subprocess

import pytest

from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM
from testkit.rigs.lab import PORT, SECONDS, Lab, stand_in_ollama
from testkit.rigs.login_nodes import LoginNodes


@pytest.fixture
def lab(tmp_path):
    with Lab(tmp_path) as lab, stand_in_ollama(lab, "smol"):
        yield lab


def contents(folder, pattern="**/*") -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.glob(pattern) if path.is_file()}


def test_operator_people_and_links_work(lab):
    old, other, backup = lab.workstation, lab.facility, lab.folder / "backup"
    lab.start_facility()
    old.run("share", "--systemd")
    shutil.copy(other.home / "hpc/ca.pem", old.home / "science.pem")
    gateways = f'gateways: ["{other.host.address}:8201"]'
    old.add_setting(f'links: [{{ federation: "science", caFile: "~/science.pem", {gateways}, takes: ["*"] }}]')
    name = json.loads((old.shared / "federation/federation.json").read_text())["name"]
    shutil.copy(old.shared / "ca.pem", other.home / "hpc/lab.pem")
    link = f'links: [{{ federation: "{name}", caFile: "lab.pem", offers: {{ models: ["*"] }} }}],'
    settings = other.home / "hpc/node.json5"
    settings.write_text(settings.read_text().replace("\n{\n", f"\n{{\n{link}\n", 1))
    other.stop()
    other.start("serve", "--config", settings)
    (old.shared / "added-keys").mkdir()
    (old.shared / "added-keys/service").write_text("secret")
    old.start("share")
    key = old.run("users", "add", "alice", "--key")
    root = shutil.copy(old.shared / "api-root.pem", lab.folder)
    assert "root key and its passphrase" in old.attempt("backup", backup).stderr
    kept = contents(old.shared, "federation/*") | contents(old.shared, "added-keys/*") | contents(old.shared, "root.*")

    new = lab.replace_workstation()
    said = new.run("restore", backup)
    assert f"now at https://gpu2:{PORT}" in said and "share --systemd" in said
    assert kept.items() <= contents(new.shared).items()
    assert [path.name for path in new.shared.parent.iterdir()] == ["meshnode"]
    new.start("share")
    assert new.run("users", "add", "bob").startswith(f"https://gpu2:{PORT}/")
    lab.await_answer(key, "smol", name="gpu2")
    lab.await_answer(key, "big", root=root)
    assert "nothing is wrong" in new.run("status")


@pytest.mark.parametrize("has_restarted", [False, True])
def test_a_member_keeps_its_way_back(lab, has_restarted):
    old, backup = lab.workstation, lab.folder / "backup"
    lab.start_facility()
    old.start("share")
    key = old.run("users", "add", "alice", "--key")
    old.run("federation", "join", "-", "--offer-models", stdin=lab.invitation())
    if has_restarted:
        old.stop()
        old.start("share")
    old.run("backup", backup)
    kept = {}
    for pattern in ["*.key", "node.pem", "node.json5.before*", "state/before-join-*/*"]:
        kept |= contents(old.shared, pattern)

    new = lab.replace_workstation()
    assert f"reach it at {new.host.address}:8201" in new.run("restore", backup)
    assert kept.items() <= contents(new.shared).items()
    new.start("share")
    assert contents(new.shared, "state/before-join-*/statements.jws")
    lab.await_answer(key, "big")
    wait_for("the facility reaches the new address", lambda: lab.ask_at_facility("smol").status_code == 200, SECONDS)

    foreign = set((new.shared / "state/statements.jws").read_text().split())
    new.run("federation", "leave")
    new.stop()
    new.start("share")
    # The backup of a member does not undo that.
    new.run("restore", backup)
    new.stop()
    new.start("share")
    assert foreign.isdisjoint((new.shared / "state/statements.jws").read_text().split())
    lab.await_answer(key, "smol")
    assert "nothing is wrong" in new.run("status")


def kill_at_large_file(machine, *arguments) -> None:
    """The kernel ends the command in the middle of its first file above 1 MiB."""
    limited = ["env", "--default-signal=XFSZ", "prlimit", f"--fsize={1 << 20}", "--core=0"]
    command = [*machine.prefix(), *limited, PROGRAM, *arguments]
    result = subprocess.run(command, env=machine.environment, timeout=SECONDS)
    assert result.returncode == -signal.SIGXFSZ


def test_a_killed_command_can_be_repeated(tmp_path):
    with LoginNodes(tmp_path) as cluster:
        old, new, backup = cluster.first, cluster.second, tmp_path / "backup"
        old.start("share")
        old.run("users", "add", "alice")
        (old.shared / "large").write_bytes(bytes(2 << 20))
        kill_at_large_file(old, "backup", backup)
        assert not backup.exists() and list(tmp_path.glob("backup.*"))
        old.run("backup", backup)
        assert not list(tmp_path.glob("backup.*"))
        old.kill()
        shutil.rmtree(old.shared)

        kill_at_large_file(new, "restore", backup)
        assert not new.shared.exists()
        for _ in range(2):
            new.run("restore", backup)
        assert [path.name for path in (tmp_path / "laptop-var-tmp").iterdir()] == [cluster.link.readlink().name]
        new.start("share")
        assert "alice" in new.run("users", "list")


def test_nothing_of_another_node_is_overwritten(lab):
    backup, other = lab.folder / "backup", lab.laptop
    lab.workstation.start("share")
    lab.workstation.run("backup", backup)
    other.run("share", "--systemd")
    assert f"move {other.shared} away" in other.attempt("restore", backup).stderr
    (other.shared / "node.json5").unlink()
    before = contents(other.shared)
    other.run("restore", backup)
    [aside] = other.shared.parent.glob("meshnode.before-restore-*")
    assert contents(aside) == before
