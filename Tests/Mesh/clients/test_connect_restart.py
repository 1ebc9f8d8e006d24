"""`meshnode connect` started by systemd, a second time, or after its surroundings have changed."""

import os
import pathlib
import sys
from collections.abc import Callable, Iterator

import pytest

from clients.test_connect_network import await_entry
from testkit.clients.local_proxy import connected
from testkit.rigs.laptop import RANDOM_TOKEN, Remote

pytestmark = pytest.mark.timeout(400)

#: Starts a unit as a user's systemd does: in the home directory, without the caller's environment.
SYSTEMCTL = """
import pathlib, shlex, subprocess, sys
home = pathlib.Path.home()
(home / f"systemctl-{sys.argv[2]}").touch()
if sys.argv[1:4] == ["--user", "enable", "--now"]:
    lines = (home / ".config/systemd/user" / sys.argv[4]).read_text().splitlines()
    unit = dict(line.split("=", 1) for line in lines if "=" in line)
    variables = dict(word.split("=", 1) for word in shlex.split(unit["Environment"]))
    subprocess.Popen(shlex.split(unit["ExecStart"]), cwd=home, env={"HOME": home, **variables}, start_new_session=True)
"""


@pytest.fixture
def remote(tmp_path: pathlib.Path) -> Iterator[Remote]:
    with Remote(tmp_path) as running:
        running.start("alpha")
        yield running


@pytest.mark.parametrize("spell", [os.path.abspath, os.path.relpath])
def test_the_service_gets_token_and_ca(remote: Remote, monkeypatch: pytest.MonkeyPatch, spell: Callable[..., str]):
    home = remote.laptop.home
    (home / "systemctl").write_text(f"#!{os.path.realpath(sys.executable)}{SYSTEMCTL}")
    (home / "systemctl").chmod(0o700)
    monkeypatch.chdir(remote.folder)
    remote.laptop.environment |= {"PATH": str(home), "MESHNODE_CA": spell(remote.web.file)}
    unit = home / ".config/systemd/user/meshnode-connect.service"
    with connected(remote.laptop, "--node", remote.url("alpha")) as local:
        assert RANDOM_TOKEN not in unit.read_text() and local.states()
        await_entry(local, "alpha")
    assert (home / "systemctl-disable").exists() and not unit.exists() and not list(home.rglob("*.token"))


def test_a_missing_ca_file_is_named(remote: Remote):
    with connected(remote.laptop, "--node", remote.url("alpha")):
        pass
    remote.web.file.unlink()
    try:
        assert "MESHNODE_CA" in remote.laptop.fail("connect", "--background")
    finally:
        remote.laptop.succeed("connect", "stop")


def test_another_first_node_needs_a_stop(remote: Remote):
    with connected(remote.laptop, "--node", remote.url("alpha")):
        again = remote.laptop.succeed("connect", "--background", "--node", f"{remote.url('alpha')}/")
        assert "connect stop" in remote.laptop.fail("connect", "--background", "--node", remote.start("beta"))
        assert "is already running" in again.stderr
