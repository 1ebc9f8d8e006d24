"""A pytest plugin that hides the machine from the tests. Each suite's conftest.py names it in `pytest_plugins`.

Everywhere, tests get only the variables listed here, an empty home directory, and no scheduler, systemd or client.
Where the kernel allows namespaces, they also get a network with only loopback, and an empty /etc/meshnode.
"""

import ctypes
import fcntl
import fnmatch
import os
import pathlib
import socket
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping

import pytest

from testkit.levels import without_programs
from testkit.processes import release_ports

pytest_plugins = ["testkit.levels", "testkit.overhead"]

KEPT_VARIABLES = [
    # Settings of the tests and their scripts.
    "MESHNODE", "MESHNODE_ALL_SITES", "MESHNODE_IDLE_MINUTES", "MESHNODE_PICTURES", "MESHNODE_RELEASES",
    "MESHNODE_SOFTHSM", "FUNCTION_PYTHON", "CI", "PYTEST_*", "TMPDIR",
    # What Python and Swift need to run, if they come from environment modules or a version manager.
    "LD_LIBRARY_PATH", "LIBRARY_PATH", "CPATH", "PKG_CONFIG_PATH", "PYENV_*", "SWIFTLY_*",
    # Package caches, and their certificates.
    "PIP_*", "HF_HUB_*", "SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "NODE_EXTRA_CA_CERTS",
]
#: Tools that live in the real home directory by default, and the variables that say where.
TOOLS_AT_HOME = {
    "PYENV_ROOT": ".pyenv", "SWIFTLY_HOME_DIR": ".local/share/swiftly", "SWIFTLY_BIN_DIR": ".local/share/swiftly/bin"}
HIDDEN_PROGRAMS = {
    "sacct", "salloc", "sbatch", "scancel", "scontrol", "sinfo", "squeue", "srun", "pbsnodes", "qdel", "qstat", "qsub",
    "systemctl", "loginctl", "xdg-open", "meshnode", "vllm", "globus-compute-endpoint",
    "aider", "claude", "codex", "crush", "llm", "opencode"}
#: The packaged node's settings and token, and the machine's journal.
HIDDEN_DIRECTORIES = ["/etc/meshnode", "/run/systemd/journal"]

# The status function also searches fixed directories such as /usr/bin, whatever PATH says. Its text cannot change for
# the tests, since Globus Compute knows a function by its text. So every Python that they start searches only PATH.
SITE_CUSTOMIZATION = """
import os, shutil
def which(cmd, mode=os.F_OK | os.X_OK, path=None, original=shutil.which):
    return original(cmd, mode, None if cmd in %r else path)
shutil.which = which
"""

CLONE_NEWNS, CLONE_NEWUSER, CLONE_NEWNET = 0x20000, 0x10000000, 0x40000000
MS_REC, MS_SLAVE = 0x4000, 0x80000
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
libc = ctypes.CDLL(None, use_errno=True)
has_namespaces = pytest.StashKey[bool]()


def isolated_environment(machine: Mapping[str, str], folder: pathlib.Path) -> dict[str, str]:
    for name in ("home", "python", "bin"):
        (folder / name).mkdir()
    (folder / "python/sitecustomize.py").write_text(SITE_CUSTOMIZATION % sorted(HIDDEN_PROGRAMS))
    # A version manager's `python3` is a script that takes several times as long to start as Python itself.
    (folder / "bin/python3").symlink_to(os.path.realpath(sys.executable))
    path = without_programs(HIDDEN_PROGRAMS, machine.get("PATH", os.defpath), folder)
    tools = {name: pathlib.Path.home() / place for name, place in TOOLS_AT_HOME.items()}
    return {
        **{name: str(place) for name, place in tools.items() if os.path.isdir(place)},
        **{name: value for name, value in machine.items()
           if any(fnmatch.fnmatchcase(name, pattern) for pattern in KEPT_VARIABLES)},
        "HOME": str(folder / "home"), "LANG": "C.UTF-8", "PYTHONPATH": str(folder / "python"),
        "PATH": f"{folder}/bin:{path}"}


def check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def enter_namespaces() -> None:
    user, group = os.geteuid(), os.getegid()
    check(libc.unshare(CLONE_NEWNS | CLONE_NEWNET | (CLONE_NEWUSER if user else 0)))
    if user:
        for name, text in ("setgroups", "deny"), ("uid_map", f"{user} {user} 1"), ("gid_map", f"{group} {group} 1"):
            pathlib.Path("/proc/self", name).write_text(text)
    # Otherwise the mounts below would appear on the machine too.
    check(libc.mount(None, b"/", None, MS_REC | MS_SLAVE, None))
    for directory in filter(os.path.isdir, HIDDEN_DIRECTORIES):
        check(libc.mount(b"tmpfs", directory.encode(), b"tmpfs", 0, b"mode=755"))
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))


def try_namespaces() -> bool:
    """A child tries first: some systems grant namespaces but no rights in them, and there is no way back."""
    try:
        subprocess.run(["true"], preexec_fn=enter_namespaces)
    except subprocess.SubprocessError:
        return False
    enter_namespaces()
    return True


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    if hasattr(config, "workerinput"):
        # A worker of xdist inherits all this. Only root's get a network each: they have threads, which rule out a
        # new user namespace.
        if os.geteuid() == 0:
            try_namespaces()
        return
    folder = tempfile.TemporaryDirectory(prefix="meshnode-tests-", ignore_cleanup_errors=True)
    config.add_cleanup(folder.cleanup)
    # Some tests run programs as another user.
    os.chmod(folder.name, 0o755)
    environment = isolated_environment(os.environ, pathlib.Path(folder.name))
    os.environ.clear()
    os.environ.update(environment)
    config.stash[has_namespaces] = try_namespaces()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if not config.stash.get(has_namespaces, True):
        terminalreporter.line("This system allows no namespaces: the tests shared its network and its /etc/meshnode.")


@pytest.fixture(scope="module", autouse=True)
def reserved_ports() -> Iterator[None]:
    """Each reserved port takes a file descriptor, and those of all modules together could exceed the usual limit."""
    yield
    release_ports()
