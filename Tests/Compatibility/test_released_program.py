"""scripts/released-program, in a small repository of its own and with a stand-in for the compiler."""

import lzma
import os
import pathlib
import platform
import shutil
import signal
import subprocess

import pytest

from testkit.processes import wait_for
from testkit.rigs.harness import ROOT

SECONDS = 60
# "Builds" by copying the file `program` of the sources. It counts its builds, and waits while the file `hold` exists.
SWIFT = """#!/bin/sh
[ "$1" != --version ] || exec echo "Swift version 99.0"
echo "$*" >>"$STAND_IN/builds"
echo "Compiling"
mkdir -p .build/release && cp program .build/release/meshnode
while [ -e "$STAND_IN/hold" ]; do sleep 0.05; done
[ ! -e "$STAND_IN/fail" ]
"""


def program_text(origin: str) -> str:
    return f"#!/bin/sh\necho meshnode {origin}\n"


class Checkout:
    """A repository of two commits, of which the first is the release."""

    def __init__(self, folder: pathlib.Path):
        self.folder, self.root = folder, folder / "checkout"
        (folder / "swift").write_text(SWIFT)
        (folder / "swift").chmod(0o755)
        (folder / "builds").touch()
        self.environment = {"PATH": f"{folder}:{os.environ['PATH']}", "STAND_IN": str(folder), "HOME": str(folder)}
        (self.root / "scripts").mkdir(parents=True)
        for name in ("lib.sh", "released-program"):
            shutil.copy(ROOT / "scripts" / name, self.root / "scripts")
        # The stand-in for the compiler needs no libraries.
        with (self.root / "scripts/lib.sh").open("a") as library:
            library.write("build_needs=\n")
        self.git("init")
        for origin in ("built", "later"):
            (self.root / "program").write_text(program_text(origin))
            self.git("add", ".")
            self.git("-c", "user.name=Ada", "-c", "user.email=ada@example.org", "commit", "-m", origin)
        self.commit = self.git("rev-parse", "--short", "HEAD^")
        self.kept = self.root / ".build-releases" / self.commit / "meshnode"

    def git(self, *arguments: object) -> str:
        return subprocess.check_output(["git", *arguments], cwd=self.root, env=self.environment, text=True).strip()

    def give(self, releases: str, suffix: str, content: bytes) -> None:
        path = self.folder / releases / self.commit / f"meshnode-{platform.machine()}{suffix}"
        path.parent.mkdir(parents=True)
        path.write_bytes(content)

    def start(self, **environment: str) -> subprocess.Popen:
        return subprocess.Popen(
            [self.root / "scripts/released-program", self.commit], cwd=self.folder, env=self.environment | environment,
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, start_new_session=True)

    def start_held_build(self) -> subprocess.Popen:
        (self.folder / "hold").touch()
        process = self.start()
        wait_for("the build begins", self.builds, SECONDS)
        return process

    def builds(self) -> int:
        return len((self.folder / "builds").read_text().splitlines())

    def expect(self, process: subprocess.Popen, origin: str) -> None:
        output, errors = process.communicate(timeout=SECONDS)
        assert (process.returncode, output) == (0, f"{self.kept}\n"), errors
        assert subprocess.check_output([self.kept], text=True) == f"meshnode {origin}\n"
        assert {path.name for path in self.kept.parent.iterdir()} == {"lock", "meshnode"}

    def expect_failure(self, process: subprocess.Popen, words: str) -> None:
        output, errors = process.communicate(timeout=SECONDS)
        assert (process.returncode, output) == (1, "") and words in errors, errors
        assert not list(self.root.glob(".build-releases/*/meshnode"))


@pytest.fixture
def checkout(tmp_path: pathlib.Path):
    yield Checkout(tmp_path)
    (tmp_path / "hold").unlink(missing_ok=True)


def test_a_program_beside_the_checkout_is_unpacked(checkout: Checkout):
    checkout.give("shared/releases", ".xz", lzma.compress(program_text("given").encode()))
    checkout.expect(checkout.start(), "given")


def test_the_variable_names_another_directory(checkout: Checkout):
    checkout.give("shared/releases", "", program_text("beside").encode())
    checkout.give("other place", "", program_text("named").encode())
    checkout.expect_failure(checkout.start(MESHNODE_RELEASES="no place"), "not a directory")
    checkout.expect(checkout.start(MESHNODE_RELEASES="other place"), "named")


@pytest.mark.parametrize("suffix, words", [(".xz", "cannot unpack"), ("", "is not a meshnode program")])
def test_a_damaged_file_is_not_kept(checkout: Checkout, suffix: str, words: str):
    checkout.give("shared/releases", suffix, b"")
    checkout.expect_failure(checkout.start(), words)


def test_runs_at_once_and_later_share_one_build(checkout: Checkout):
    first = checkout.start_held_build()
    second = checkout.start()
    assert "Waiting" in second.stderr.readline()
    (checkout.folder / "hold").unlink()
    for process in (first, second, checkout.start()):
        checkout.expect(process, "built")
    assert checkout.builds() == 1


@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGKILL])
def test_an_interrupted_build_is_repeated(checkout: Checkout, ending: signal.Signals):
    process = checkout.start_held_build()
    os.killpg(process.pid, ending)
    process.communicate(timeout=SECONDS)
    assert process.returncode != 0 and not checkout.kept.exists()
    (checkout.folder / "hold").unlink()
    checkout.expect(checkout.start(), "built")
    assert checkout.builds() == 2


def test_a_failed_build_is_not_kept(checkout: Checkout):
    (checkout.folder / "fail").touch()
    checkout.expect_failure(checkout.start(), "does not build")


def test_a_shallow_clone(checkout: Checkout):
    checkout.git("clone", "--depth", "1", checkout.root.as_uri(), checkout.folder / "shallow")
    checkout.root = checkout.folder / "shallow"
    checkout.expect_failure(checkout.start(), "git fetch --unshallow")


def test_sources_without_git(checkout: Checkout):
    shutil.rmtree(checkout.root / ".git")
    checkout.expect_failure(checkout.start(), "git clone")


@pytest.mark.parametrize("commit, words", [("0123abc", "no such commit"), ("../main", "invalid commit")])
def test_a_wrong_commit(checkout: Checkout, commit: str, words: str):
    checkout.commit = commit
    checkout.expect_failure(checkout.start(), words)
