"""`meshnode share` on a cluster's login nodes, which have one home and many users."""

import contextlib
import fcntl
import os
import pty
import select
import shutil
import socket
import stat
import subprocess

import pytest

from testkit.rigs.harness import PROGRAM
from testkit.rigs.lab import OLLAMA_PORT, PORT, SECONDS, URL, WORKSTATION, Lab
from testkit.rigs.login_nodes import LoginNodes
from testkit.stand_ins.model_hub import model_files, write_model

STRANGER = 54321


@pytest.fixture
def cluster(tmp_path):
    with LoginNodes(tmp_path) as nodes:
        yield nodes


@contextlib.contextmanager
def stranger_at(machine, port):
    """Another user's port, to which nothing may connect."""
    with machine.host.entered(), socket.socket() as listener:
        os.fchown(listener.fileno(), STRANGER, STRANGER)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(("127.0.0.1", port))
        listener.listen()
        yield
        assert not select.select([listener], [], [], 0)[0]


def refusal(machine, *arguments, **variables):
    result = machine.attempt(*arguments, **variables)
    assert result.returncode == 1, result
    return result.stderr


def test_the_state_is_local_and_commands_find_the_node(cluster):
    first = cluster.first
    with stranger_at(first, OLLAMA_PORT):
        output = first.start("share")
    assert f"the page is at http://127.0.0.1:{PORT}" in output
    assert f"ssh -N -L {PORT}:127.0.0.1:{PORT} root@{WORKSTATION}" in output
    assert str(cluster.link.readlink()) in output and "reboot" in output and "batches" in output
    assert stat.S_IMODE(cluster.state.stat().st_mode) == 0o700
    for command in ("status", "check", "audit verify", "users add alice", "backup copy"):
        first.run(*command.split())
    assert "shared already" in refusal(first, "share", "--local-directory", "/var/tmp/")
    assert first.attempt("share", "--local-directory", cluster.folder).returncode == 2
    first.add_setting("oops: [")
    assert "alice" in first.run("users", "list")


def test_a_scheduler_makes_a_login_node(tmp_path):
    (tmp_path / "sbatch").touch(0o755)
    with Lab(tmp_path) as lab:
        machine = lab.workstation
        output = machine.run("share", "--systemd", PATH=f"{tmp_path}:{os.environ['PATH']}")
        assert "ssh -N -L" in output and "add ORG/MODEL --scheduler slurm" in output and "reboot" not in output
        [unit] = machine.shared.glob("*.service")
        assert "\nConditionHost=gpu1\n" in unit.read_text() and f'\nEnvironment="PATH={tmp_path}:' in unit.read_text()


def test_the_api_is_opened_on_request(cluster):
    assert URL in cluster.first.start("share", "--listen-api", f"0.0.0.0:{PORT}")
    assert cluster.ask("/healthz").is_success


def test_another_login_node_says_where_the_node_runs(cluster):
    cluster.first.start("share")
    commands = ["share", "serve", "status", "doctor", "backup copy", "remove m", f"top --node http://127.0.0.1:{PORT}"]
    with stranger_at(cluster.second, PORT):
        for command in commands:
            assert "runs on gpu1" in refusal(cluster.second, *command.split())
    cluster.link.unlink()
    assert "still running on gpu1" in refusal(cluster.second, "share")
    cluster.first.stop()
    cluster.second.start("share")
    assert "runs on laptop" in refusal(cluster.first, "share")


def test_a_stranger_on_the_nodes_port_gets_no_token(cluster):
    first = cluster.first
    first.run("share", "--systemd")
    with stranger_at(first, PORT), stranger_at(first, 8201):
        assert "not running" in refusal(first, "status")
        assert "not running" in refusal(first, "models", MESHNODE_TOKEN="a-key")
        # So it is while a node starts or drains.
        with (cluster.state / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            assert f"user {STRANGER} listens" in refusal(first, "status")
        assert f"the page is at http://127.0.0.1:{PORT + 1}" in first.start("share")
        first.run("status")


def test_a_mesh_port_that_was_opened_for_jobs_moves_if_a_stranger_takes_it(cluster):
    first = cluster.first
    first.run("share", "--systemd")
    first.run("add", write_model(cluster.folder / "tiny", model_files()), "--scheduler", "slurm", "--force")
    with stranger_at(first, 8201):
        assert "listen.mesh is now 0.0.0.0:8202" in first.start("share")
        first.run("status")
    assert ":8201" not in (first.shared / "node.json5").read_text()


def test_after_the_loss_of_its_state_it_starts_again(cluster):
    first = cluster.first
    first.start("share")
    first.run("users", "add", "alice")
    first.run("backup", "copy")
    state = cluster.state
    statements = (state / "statements.jws").read_text().split()
    first.kill()
    shutil.rmtree(state)
    assert "lost its state" in refusal(first, "status")
    # As the systemd unit does.
    assert "state is lost" in first.start("serve", "--config", first.shared / "node.json5")
    assert cluster.state == state and set((state / "statements.jws").read_text().split()) == set(statements)
    assert "alice" not in first.run("users", "list")
    first.kill()
    shutil.rmtree(state)
    first.run("restore", "copy")
    first.start("share")
    assert "alice" in first.run("users", "list")


@pytest.mark.parametrize("kind", ["folder", "link"])
def test_a_name_that_a_stranger_has_taken_is_left_alone(cluster, kind):
    cluster.first.run("share", "--systemd")
    taken = cluster.state
    shutil.rmtree(taken)
    if kind == "link":
        (cluster.folder / "other").mkdir(0o700)
        taken.symlink_to(cluster.folder / "other")
    else:
        taken.mkdir()
    os.lchown(taken, STRANGER, STRANGER)
    assert "lost its state" in refusal(cluster.first, "backup", "copy")
    cluster.first.start("share")
    assert cluster.state != taken and list(taken.iterdir()) == []


def test_a_directory_that_is_unfit_is_refused(cluster):
    (cluster.folder / "open/mine").mkdir(parents=True)
    (cluster.folder / "open").chmod(0o777)
    (cluster.folder / "theirs").mkdir()
    os.chown(cluster.folder / "theirs", STRANGER, STRANGER)
    problems = {"open/mine": "other users", "theirs": "other users", "gpu1": "NFS", "none": "No such", "hosts": "Not a"}
    for name, problem in problems.items():
        assert problem in refusal(cluster.first, "share", "--local-directory", cluster.folder / name)
    assert not cluster.first.shared.exists()


def test_the_file_and_the_link_must_name_one_state(cluster):
    cluster.first.run("share", "--systemd")
    moved = cluster.state.rename(cluster.folder / "moved")
    file = cluster.first.shared / "node.json5"
    file.write_text(file.read_text().replace('"state"', f'"{moved}"'))
    assert "point that link" in cluster.first.attempt("share", "--systemd").stderr
    cluster.link.unlink()
    cluster.link.symlink_to(moved)
    assert f"state is in {moved}" in cluster.first.run("share", "--systemd")


def test_it_says_that_memory_does_not_outlast_a_reboot(cluster):
    assert "a reboot removes it" in cluster.first.run("share", "--systemd", IN_MEMORY="/var/tmp:/tmp")


def test_without_a_usual_directory_it_asks(cluster):
    first = cluster.first
    first.environment["ON_NFS"] += ":/var/tmp:/tmp$"
    assert "--local-directory DIR" in refusal(first, "share")
    keyboard, terminal = pty.openpty()
    cluster.callback(os.close, keyboard)
    cluster.callback(os.close, terminal)
    os.write(keyboard, f"/var/tmp\n{cluster.folder}\n".encode())
    command = [*first.prefix(), PROGRAM, "share", "--systemd"]
    subprocess.run(command, stdin=terminal, env=first.environment, timeout=SECONDS, check=True)
    assert cluster.link.readlink().parent == cluster.folder
