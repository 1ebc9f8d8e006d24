"""The program from a wheel. Real pip installs it in scripts/check-tarball and Tests/Cluster/test_first_day.py."""

import base64
import csv
import hashlib
import os
import pathlib
import re
import shlex
import shutil
import signal
import subprocess
import zipfile

import pytest

from testkit.rigs.harness import PROGRAM
from testkit.rigs.lab import SECONDS, Lab
from testkit.rigs.sites import COMPILER
from testkit.rigs.wheel import pack

SMALL_PROGRAM = pathlib.Path("/bin/true")


@pytest.fixture(scope="module")
def command(tmp_path_factory):
    """Lays the wheel out as an installer does."""
    folder = tmp_path_factory.mktemp("wheel")
    prefix = folder / "my venv"
    packages = prefix / "lib/python3/site-packages"
    shutil.unpack_archive(pack(folder, SMALL_PROGRAM), packages, "zip")
    (packages / "meshnode-1.0.data/data/libexec").rename(prefix / "libexec")
    # Compressing the real one would take seconds.
    shutil.copy(PROGRAM, prefix / "libexec/meshnode/meshnode")
    script = prefix / "bin/meshnode"
    script.parent.mkdir()
    script.write_text(f"#!/usr/bin/env python3\nimport sys\nsys.path.append({str(packages)!r})\n"
                      "import meshnode_launcher\nmeshnode_launcher.main()\n")
    script.chmod(0o755)
    return script


def run(*command, **variables):
    return subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, timeout=SECONDS)


def test_the_record_covers_every_file_and_no_clock_enters(tmp_path):
    with zipfile.ZipFile(pack(tmp_path, SMALL_PROGRAM)) as wheel:
        rows = list(csv.reader(wheel.read("meshnode-1.0.dist-info/RECORD").decode().splitlines()))
        assert [row[0] for row in rows] == wheel.namelist()
        for name, digest, size in rows[:-1]:
            content = wheel.read(name)
            assert base64.urlsafe_b64decode(digest.removeprefix("sha256=") + "=") == hashlib.sha256(content).digest()
            assert int(size) == len(content)
        assert {entry.date_time for entry in wheel.infolist()} == {(1980, 1, 1, 0, 0, 0)}


def test_exit_codes_are_the_programs(command):
    assert [run(command, word).returncode for word in ("--version", "no-such-command")] == [0, 2]


def test_the_command_becomes_the_node(command, tmp_path):
    with Lab(tmp_path) as lab:
        machine = lab.workstation
        assert f"  {shlex.quote(str(command))} users add" in machine.start("share", program=command)
        status = pathlib.Path(f"/proc/{machine.process.pid}/status").read_text()
        ignored = int(re.search(r"SigIgn:\s*(\w+)", status)[1], 16)
        assert status.startswith("Name:\tmeshnode") and not ignored & 1 << (signal.SIGXFSZ - 1)
        machine.stop()
        path = f"{command.parent}:{os.environ['PATH']}"
        assert "  meshnode users add" in machine.execute("meshnode", "share", "--systemd", PATH=path).stdout
        [unit] = machine.shared.glob("*.service")
        assert f'ExecStart="{command.parents[1]}/libexec/meshnode/meshnode" serve' in unit.read_text()


def test_no_unit_names_a_program_in_a_cache(command, request):
    tag = command.parents[2] / "CACHEDIR.TAG"
    tag.touch()
    request.addfinalizer(tag.unlink)
    result = run(command, "share", "--systemd")
    assert result.returncode == 2 and "uv tool install" in result.stderr


@pytest.mark.parametrize(("file", "source", "package"), [
    ("libsqlite3.so.0", 'char *sqlite3_libversion(void) { return "3.7.17"; }', "sqlite-libs"),
    ("libcurl.so.4", 'char *curl_version(void) { return "libcurl/7.61.1 zlib/1.2"; }', "libcurl4"),
    ("libssl.so.3", "int old;", "libssl3")])
def test_an_old_library_is_named(command, tmp_path, file, source, package):
    subprocess.run([COMPILER, "-shared", "-fPIC", "-Wl,--default-symver", "-xc", "-", "-o", tmp_path / file],
                   input=source, text=True, check=True)
    result = run(command, "--version", LD_LIBRARY_PATH=str(tmp_path))
    assert result.returncode == 127 and re.search(f"{tmp_path / file} is too old: .*{package}", result.stderr)


@pytest.mark.skipif(os.geteuid() != 0, reason="hiding a library needs root")
def test_a_missing_library_is_named(command, tmp_path):
    library = re.search(r"libsqlite3.so.0 => (\S+)", run("ldd", PROGRAM).stdout)[1]
    # The loader passes over a library for 32 bits as if it were not there.
    (tmp_path / "other").write_bytes(b"\x7fELF\x01".ljust(1024, b"\0"))
    script = 'mount --bind "$1" "$2" && "$3" --version'
    result = run("unshare", "--mount", "sh", "-c", script, "sh", tmp_path / "other", library, command)
    assert result.returncode == 127 and re.search("libsqlite3.so.0 is missing: .*libsqlite3-0", result.stderr)
