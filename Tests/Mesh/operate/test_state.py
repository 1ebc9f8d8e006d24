"""What a node keeps on its disk: copied and put back, damaged, of another version, full, and where it must not be."""

import contextlib
import hashlib
import json
import os
import pathlib
import shutil
import sqlite3
import subprocess
import sys
import tempfile

import pytest

from testkit.inference.stub import Stub
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM, ROOT, run
from testkit.rigs.place import Place
from testkit.standalone import STANDALONE

DATABASES = {"audit.db", "blocks.db", "keys.db", "mesh.db", "names.db", "provenance.db", "receipts.db", "usage.db",
             "users.db", "variants.db"}


@pytest.fixture
def place(tmp_path: pathlib.Path, stub: Stub) -> Place:
    return Place(tmp_path, stub)


def digest(path: pathlib.Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def test_a_backup_of_a_running_node_and_back(place: Place, tmp_path: pathlib.Path):
    backup, config = tmp_path / "backup", ["--config", place.configuration]
    with place.running():
        kept, stolen = place.make_key("laptop"), place.make_key("stolen")
        request = place.chat()
        place.block("before")
        assert place.ask(f"/v1/provenance/{request}", "user").status_code == 200
        wait_for("the receipt is on disk", lambda: stored(place.state) == {request}, 10)
        done = run("backup", f"{backup}/", *config)
        assert done.returncode == 0, done.stderr
        assert "other/o1" in done.stdout and "anyone who can read it can act as this node" in done.stderr
        # What is done after it, of which some must not be undone.
        late = place.make_key("late")
        assert place.ask(f"/v1/keys/{stolen['id']}", "user", method="DELETE").status_code == 200
        place.block("since")
        place.chat()
        last = place.ask("/mesh/audit").json()["head"]["sequence"]
        again = run("backup", backup, *config)
        assert again.returncode == 1 and "already exists" in again.stderr

    manifest = json.loads((backup / "manifest.json").read_text())
    files = {entry["path"]: entry for entry in manifest["files"]}
    assert manifest["node"] == {"federation": "tests", "site": "other", "node": "o1"}
    assert {path.removeprefix("state/") for path in files if path.endswith(".db")} == DATABASES
    assert f"files{place.configuration}" in files and f"files{place.settings['trust']['keyFile']}" in files
    for path in backup.rglob("*"):
        assert path.stat().st_mode & 0o777 == (0o700 if path.is_dir() else 0o600), path
        if path.is_file() and path.name != "manifest.json":
            assert files[str(path.relative_to(backup))]["sha256"] == digest(path)

    generation = place.generation()
    (place.state / "generation").write_text(str(generation + 1000))
    back = run("restore", backup, *config)
    assert back.returncode == 0, back.stderr
    aside = next(place.state.glob("before-restore-*"))
    assert str(aside) in back.stdout and (aside / "keys.db").exists()
    assert place.generation() == generation + 1000
    with place.running():
        assert [place.status(key) for key in (kept, stolen, late)] == [200, 401, 401]
        assert place.ask(f"/mesh/receipts/{request}").status_code == 200
        assert {block["subject"] for block in place.ask("/mesh/blocks").json()["blocks"]} == {"before", "since"}
        assert place.ask("/mesh/audit").json()["head"]["sequence"] > last, "the audit log went back"
        assert place.generation() > generation + 1000
        verified = run("audit", "verify", *config)
        assert verified.returncode == 0, verified.stderr


def test_a_running_node_is_restored_by_a_restart(place: Place, tmp_path: pathlib.Path):
    config = ["--config", place.configuration]
    with place.running():
        kept = place.make_key("laptop")
        assert run("backup", tmp_path / "backup", *config).returncode == 0
        late = place.make_key("late")
        laid = run("restore", tmp_path / "backup", *config)
        assert laid.returncode == 0 and "at its next start" in laid.stdout, laid.stderr
        assert [place.status(key) for key in (kept, late)] == [200, 200], "nothing changes until then"
    with place.running():
        assert [place.status(key) for key in (kept, late)] == [200, 401]
        assert not (place.state / "waiting-restore").exists() and list(place.state.glob("before-restore-*/keys.db"))
        assert run("restore", tmp_path / "backup", *config).returncode == 0
        (place.state / "waiting-restore/state/keys.db").write_bytes(b"x")
        late = place.make_key("later")
    # One that was damaged meanwhile stops nothing.
    with place.running():
        assert place.status(late) == 200 and list(place.state.glob("refused-restore-*"))
        assert "is not restored" in place.log()


def test_a_backup_that_cannot_be_trusted(place: Place, tmp_path: pathlib.Path):
    with place.running():
        pass
    good = tmp_path / "good"
    state = ["--state", place.state]
    assert run("backup", good, *state).returncode == 0
    before = {path.name: digest(path) for path in place.state.iterdir() if path.is_file()}

    def refused(damage, *arguments: object) -> str:
        bad = tmp_path / "bad"
        shutil.copytree(good, bad)
        damage(bad)
        done = run("restore", bad, *(arguments or state))
        shutil.rmtree(bad)
        assert done.returncode in (1, 2) and len(done.stderr.splitlines()) == 1, done
        return done.stderr

    def edit(**changes: object):
        def change(bad: pathlib.Path) -> None:
            manifest = json.loads((bad / "manifest.json").read_text())
            (bad / "manifest.json").write_text(json.dumps({**manifest, **changes}))
        return change

    def spoil(bad: pathlib.Path) -> None:
        """A database that is damaged, with the digest that it has."""
        file = bad / "state/keys.db"
        file.write_bytes(file.read_bytes()[:5000] + b"\xa5" * 9000)
        manifest = json.loads((bad / "manifest.json").read_text())
        next(entry for entry in manifest["files"] if entry["path"] == "state/keys.db")["sha256"] = digest(file)
        (bad / "manifest.json").write_text(json.dumps(manifest))

    outside = [{"path": "state/../../escaped", "bytes": 0, "sha256": ""}]
    assert "was altered after it was written" in refused(lambda bad: (bad / "state/keys.db").write_bytes(b"x"))
    assert "keys.db" in refused(lambda bad: (bad / "state/keys.db").unlink())
    assert "manifest.json" in refused(lambda bad: (bad / "manifest.json").unlink())
    assert "damaged" in refused(edit(files=outside))
    assert "later version" in refused(edit(format=99))
    assert "keys.db cannot be restored" in refused(spoil)
    other = edit(node={"federation": "tests", "site": "alpha", "node": "a1"})
    assert "not of other/o1" in refused(other, "--config", place.configuration)
    assert "--config" in refused(lambda bad: None, "--config", place.configuration, "--state", place.state)
    assert {path.name: digest(path) for path in place.state.iterdir() if path.is_file()} == before
    assert run("backup", tmp_path / "none", "--state", tmp_path / "ca").returncode == 1
    assert not (tmp_path / "none").exists() and not list(tmp_path.glob("none.*"))


def test_faults_that_a_node_outlives(place: Place):
    """Random bytes, a directory and a later version where databases should be."""
    (place.state / "keys.db").write_bytes(os.urandom(20_000))
    (place.state / "receipts.db").mkdir()
    with sqlite3.connect(place.state / "provenance.db") as later:
        later.execute("PRAGMA user_version=99")
    with place.running():
        request = place.chat()
        place.make_key("new")
        wait_for("receipts are kept", lambda: stored(place.state) == {request}, 10)
    said = place.log()
    for name in ("keys.db", "receipts.db"):
        (aside,) = place.state.glob(f"{name}.damaged-*")
        assert str(aside) in said
    assert "later version" in said and "provenance.db" in said


def test_a_version_forward_and_back(place: Place):
    """The first version's file is brought forward; what was revoked meanwhile stays so on the way back."""
    with place.running():
        kept, stolen = place.make_key("laptop"), place.make_key("stolen")
    keys = place.state / "keys.db"
    with contextlib.closing(sqlite3.connect(keys)) as first:
        first.executescript(
            "DROP TABLE revoked; DROP TRIGGER keys_are_revoked; ALTER TABLE keys DROP COLUMN token; PRAGMA user_version=1")
    with place.running():
        (copy,) = place.state.glob("keys.db.version1-*")
        assert place.status(kept) == place.status(stolen) == 200
        assert place.ask(f"/v1/keys/{stolen['id']}", "user", method="DELETE").status_code == 200
    back = run("restore", copy)
    assert back.returncode == 0 and "warning" not in back.stderr, back.stderr
    assert version(keys) == 1 and len(list(place.state.glob("before-restore-*/keys.db"))) == 1
    with place.running():
        assert (place.status(kept), place.status(stolen)) == (200, 401)
    assert version(keys) == 3


def version(database: pathlib.Path) -> int:
    with contextlib.closing(sqlite3.connect(database)) as connection:
        return connection.execute("PRAGMA user_version").fetchone()[0]


def test_the_way_back_is_told(place: Place):
    with place.running():
        key = place.make_key("laptop")
    keys = place.state / "keys.db"
    copy = place.state / "keys.db.version3-1766083678"
    shutil.copy(keys, copy)
    with contextlib.closing(sqlite3.connect(keys)) as later:
        later.executescript("ALTER TABLE keys ADD COLUMN colour TEXT; PRAGMA user_version=4")
    refused = run("serve", "--config", place.configuration)
    command = f"meshnode restore {copy}"
    assert refused.returncode == 1 and command in refused.stderr, refused.stderr
    back = run(*command.split()[1:])
    assert back.returncode == 0 and copy.exists(), back.stderr
    with place.running():
        assert place.status(key) == 200


def test_two_nodes_do_not_share_a_directory(place: Place):
    with place.running():
        second = run("serve", "--config", place.configuration)
        assert second.returncode == 1 and "a node is running with the state in" in second.stderr


@pytest.mark.skipif(os.geteuid() != 0 or not os.path.exists("/dev/fuse"), reason="mounting takes root and FUSE")
def test_a_file_system_of_the_network_is_refused(place: Place):
    topology = ROOT / "topology/demo.json5"
    for code, *command in [(1, "serve", "--config", place.configuration), (2, "check", place.configuration),
                           (1, "doctor", "--config", place.configuration), (1, "up", topology, "--state", place.state / "up")]:
        program = [sys.executable, STANDALONE / "network_mount.py", place.state, PROGRAM, *command]
        done = subprocess.run(list(map(str, program)), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=30)
        said = done.stdout + done.stderr
        assert done.returncode == code and "on sshfs, a shared file system" in said, (command, said)
        assert "such as /var/lib/meshnode" in said


def mounted(place: Place, *mount: object) -> list[str]:
    """What stands before a command so that it finds something else mounted where the state should be."""
    return ["unshare", "-m", "sh", "-c", f"{' '.join(map(str, mount))} && exec \"$@\"", "sh"]


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting takes root")
def test_a_full_disk(place: Place):
    """Requests go on, what cannot be written waits, and is written once there is room."""
    with place.running(mounted(place, "mount -t tmpfs -o size=3m tests", place.state)) as process:
        state = pathlib.Path(f"/proc/{process.pid}/root{place.state}")
        place.chat()
        place.ask("/mesh/users", json={"name": "gus"}).raise_for_status()
        with contextlib.suppress(OSError), (state / "filler").open("wb", buffering=0) as filler:
            while filler.write(b"x" * 4096):
                pass

        def held(file: str) -> int:
            lines = place.ask("/metrics").text.splitlines()
            return next(int(line.split()[-1]) for line in lines if line.startswith(f'meshnode_state_held{{file="{file}"}}'))

        requests = []

        def is_stuck() -> bool:
            """The databases have a little room left in their own files."""
            requests.append(place.chat())
            metrics = place.ask("/metrics").text
            return all(f'meshnode_state_failures_total{{file="{file}"}} ' in metrics and held(file) >= 5
                       for file in ("receipts.db", "provenance.db"))

        wait_for("nothing can be written", is_stuck, 30)
        assert "meshnode_state_free_bytes 0\n" in place.ask("/metrics").text
        assert place.ask("/v1/keys", "user", json={"name": "x"}).status_code in (201, 503)
        refusal = place.ask("/mesh/users/gus", method="DELETE").text
        assert "gus is locked out, but" in refusal and "disk is full" in refusal
        for words in ("cannot store receipts at the moment", "cannot write provenance records, will retry"):
            # A failure is counted before it is logged.
            wait_for(words, lambda: words in place.log(), 10)
        (state / "filler").unlink()
        # Without another request, too.
        wait_for("what waited is written", lambda: held("receipts.db") == held("provenance.db") == 0, 20)
        assert stored(state) >= set(requests)
        assert all(place.ask(f"/v1/provenance/{request}", "user").status_code == 200 for request in requests)


def stored(state: pathlib.Path) -> set[str]:
    """Requests whose receipts are on the disk. Read from a copy: SQLite does not find its way into another's mounts."""
    with tempfile.TemporaryDirectory() as folder:
        for file in state.glob("receipts.db*"):
            if file.is_file():
                shutil.copy(file, folder)
        with contextlib.closing(sqlite3.connect(f"{folder}/receipts.db")) as receipts:
            return {row[0] for row in receipts.execute("SELECT requestId FROM receipts")}
