"""Tests see nothing of the machine (isolation.py), and take no port from each other (processes.py)."""

import os
import pathlib
import socket
import subprocess
import sys

import pytest

from testkit.processes import free_port, is_running, wait_for
from testkit.rigs.harness import ROOT, Mesh

SECONDS = 60
#: Packages installs a machine of its own from mirrors, and Servers may be pointed at servers that already run.
NOT_ISOLATED = {"Packages", "Servers"}
SUITES = sorted({path.parent.name for path in ROOT.glob("Tests/*/conftest.py")} - NOT_ISOLATED)
VARIABLES = ["MESHNODE_TOKEN", "SLURM_JOB_ID", "PBS_JOBID", "XDG_CONFIG_HOME", "CODEX_HOME", "OPENAI_API_KEY",
             "GLOBUS_CLIENT_ID", "https_proxy", "NO_COLOR", "NOBODY_THOUGHT_OF_THIS"]
PROBE = """
import os, pathlib, shutil, socket, subprocess, sys
import pytest

def test_variables():
    assert not [name for name, value in os.environ.items() if value == "of the machine"]
    assert os.environ["MESHNODE_RELEASES"] == "kept"

def test_home():
    assert not list(pathlib.Path.home().iterdir())

def test_programs():
    assert shutil.which("beside-squeue") and not shutil.which("squeue")
    search = "import shutil; print(shutil.which('squeue', path={programs!r}))"
    assert subprocess.check_output([sys.executable, "-c", search], text=True) == "None\\n"

def test_network():
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", {port}))
"""


@pytest.mark.parametrize("workers", ["0", "1"])
def test_a_login_node_is_hidden(tmp_path: pathlib.Path, workers: str):
    for name in ("bin/squeue", "bin/beside-squeue", "home/.config/meshnode/tokens.json"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch(0o700)
    machine = {**dict.fromkeys(VARIABLES, "of the machine"), "MESHNODE_RELEASES": "kept",
               "HOME": str(tmp_path / "home"), "PATH": f"{tmp_path}/bin:{os.environ['PATH']}",
               "PYTHONPATH": str(ROOT / "Tests"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    if "LD_LIBRARY_PATH" in os.environ:
        machine["LD_LIBRARY_PATH"] = os.environ["LD_LIBRARY_PATH"]
    can_hide_network = subprocess.run(["unshare", "-rnm", "true"], capture_output=True).returncode == 0
    with socket.create_server(("127.0.0.1", 0)) as server:
        probe = PROBE.format(programs=str(tmp_path / "bin"), port=server.getsockname()[1])
        (tmp_path / "test_probe.py").write_text(probe)
        done = subprocess.run(
            [sys.executable, "-m", "pytest", "-p", "testkit.isolation", "-p", "xdist", "-n", workers,
             *([] if can_hide_network else ["-k", "not network"])],
            cwd=tmp_path, env=machine, capture_output=True, text=True, timeout=SECONDS)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("suite", SUITES)
def test_every_suite_is_isolated(suite: str):
    assert '\npytest_plugins = ["testkit.isolation"]\n' in (ROOT / "Tests" / suite / "conftest.py").read_text()


def is_reserved(port: int) -> bool:
    """Whether a socket holds the port. Closed connections do not count: they hold it for a minute only."""
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        try:
            with socket.fromfd(descriptor, socket.AF_INET, socket.SOCK_STREAM) as held:
                if held.getsockname() == ("127.0.0.1", port):
                    return True
        except OSError:
            continue
    return False


def test_a_free_port_is_reserved_before_and_after_its_server():
    address = "127.0.0.1", free_port()
    socket.create_server(address).close()
    assert is_reserved(address[1])
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(address)
    with socket.socket() as search, pytest.raises(OSError, match="in use"):
        search.bind(address)


def test_the_ports_of_a_killed_node_are_reserved(fresh_mesh: Mesh):
    node = fresh_mesh.nodes[0]
    fresh_mesh.kill(node)
    for url in (node.api, node.mesh):
        port = int(url.rpartition(":")[2])
        assert is_reserved(port)
        socket.create_server(("127.0.0.1", port)).close()


def test_a_process_runs_until_its_last_thread_ends():
    program = ("import ctypes, os, threading\n"
               "threading.Thread(target=lambda: (os.read(0, 1), os._exit(0))).start()\n"
               "ctypes.CDLL(None).pthread_exit(None)")
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE) as process:
        stat = pathlib.Path(f"/proc/{process.pid}/stat")
        wait_for("its first thread is a zombie", lambda: ") Z " in stat.read_text(), SECONDS)
        assert is_running(process.pid)
        process.stdin.close()
        wait_for("it has ended", lambda: not is_running(process.pid), SECONDS)
