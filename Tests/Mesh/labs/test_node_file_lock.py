"""Commands that change a node's file wait for each other, and leave a read-only file as it is."""

import concurrent.futures
import fcntl
import glob
import os

import pytest

from testkit.processes import wait_for
from testkit.rigs.lab import SECONDS
from testkit.rigs.labs import Labs

COMMANDS = ["add", "hostname", "invite", "join", "leave"]


@pytest.fixture
def labs(tmp_path):
    with Labs(tmp_path) as labs:
        yield labs.all


def prepare(command, lab, host):
    """Returns a function that runs the command, and a text that it puts into the file."""
    lab.share()
    if command == "add":
        return lambda: lab.attempt("add", "a-group", "--member", lab.model), "a-group"
    if command == "hostname":
        return lambda: lab.attempt("hostname", "llm.example.org"), "llm.example.org"
    if command == "invite":
        return lambda: lab.attempt("federation", "invite", "curie"), f"https://{lab.host.address}:"
    host.share()
    if command == "join":
        invitation = host.run("federation", "invite", lab.name)
        return lambda: lab.attempt("federation", "join", "-", stdin=invitation), f'federation: "{host.federation}"'
    lab.join(host)
    return lambda: lab.attempt("federation", "leave"), f'{{ federation: "{host.federation}"'


def is_open_in_another_process(path) -> bool:
    links = (link for link in glob.glob("/proc/[0-9]*/fd/*") if not link.startswith(f"/proc/{os.getpid()}/"))
    for link in links:
        try:
            if os.readlink(link) == str(path):
                return True
        except OSError:
            continue  # The process has ended, or belongs to another user.
    return False


@pytest.mark.parametrize("command", COMMANDS)
def test_a_command_refuses_a_read_only_file_and_waits_for_the_lock(labs, command):
    host, lab, _ = labs
    run, written = prepare(command, lab, host)
    before = lab.settings.read_text()
    assert written not in before

    lab.settings.chmod(0o400)
    refused = run()
    assert (refused.returncode, lab.settings.read_text()) == (1, before)
    assert "is read-only: make both writable" in refused.stderr
    lab.settings.chmod(0o600)

    lock_path = lab.shared / "node.json5.lock"
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with lock_path.open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            running = pool.submit(run)
            wait_for("the command waits", lambda: running.done() or is_open_in_another_process(lock_path), SECONDS)
            assert lab.settings.read_text() == before
            lab.add_setting("/* Another command wrote this. */ limits: { queueSeconds: 77 }")
        result = running.result()
    assert result.returncode == 0, result.stderr
    assert "Another command wrote this" in lab.settings.read_text()
    assert written in lab.settings.read_text()
