"""scripts/add-release, on a copy of the files that name the version, and with stand-ins for the slow steps."""

import datetime
import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys

import pytest
from version import SOURCE, Version, raise_version, read_version
from write_state import writing_time

from testkit.processes import is_running, wait_for
from testkit.rigs.harness import ROOT

SECONDS = 60
TOOLS = ["scripts/add-release", "scripts/lib.sh", *(
    f"Tests/Compatibility/{name}.py" for name in ("add_release", "releases", "version"))]
DEBIAN_ENTRY = """\
meshnode (1.9.0-1) unstable; urgency=medium

  * See CHANGELOG.md.

 -- Ada <ada@example.org>  Thu, 31 Dec 2020 00:00:00 +0000
"""
PREVIOUS = "Tests/Compatibility/00000000"
FILES = {
    ".gitignore": ".build-venv\n__pycache__\n",
    SOURCE: 'static let text = "1.9.0"\nstatic let date = "2020-12-31"\n',
    "CHANGELOG.md": "# Changes\n\n## 1.9.0\n\n- Tables.\n",
    "README.md": "This is version 1.9. It takes 1.9 ms.\n",
    "docs/assess/comparison.md": "MeshNode 1.9 is faster than MeshNode 1.9.0 was.\n",
    "docs/serve/install.md": "meshnode_1.9.0-1.deb, meshnode-1.9.0.whl; nodes before 1.9.0\n",
    "deploy/debian/changelog": DEBIAN_ENTRY,
    "deploy/kubernetes/meshnode.yaml": "image: meshnode:1.9.0\n",
    "scripts/released-program": '#!/bin/sh\n[ "$FAIL" != program ] && echo "$STAND_IN/meshnode"\n',
    "Tests/Compatibility/write_snapshot.py": f"""
import os, pathlib, sys
sources, folder = map(pathlib.Path, sys.argv[1:])
(folder / "environment.txt").write_text((sources.parent / "{SOURCE}").read_text())
sys.exit(os.environ["FAIL"] == "snapshot")
""",
    "Tests/Compatibility/write_labs.py": 'import os, sys; sys.exit(os.environ["FAIL"] == "labs")',
    "Tests/Compatibility/write_functions.py": "",
    f"{PREVIOUS}/release.json": '{"version": "1.8.0", "committedAt": 1}',
    f"{PREVIOUS}/state.tar.gz": "",
    f"{PREVIOUS}/api.txt": "GET /v1/models\n",
    "Tests/Compatibility/write_state.py": """
import os, pathlib, signal, sys
pathlib.Path(sys.argv[1], "state.tar.gz").write_text(os.environ["MESHNODE"])
if os.environ["FAIL"] == "hang":
    pathlib.Path(os.environ["STAND_IN"], "writer").write_text(str(os.getpid()))
    signal.pause()
if os.environ["FAIL"] == "taken":
    (pathlib.Path(__file__).parent / pathlib.Path(sys.argv[1]).name / "taken").mkdir(parents=True)
sys.exit(os.environ["FAIL"] == "state")
""",
}


class Checkout:
    """A repository whose only commit has version 1.9.0."""

    def __init__(self, folder: pathlib.Path):
        self.folder = folder
        self.root = folder / "checkout"
        self.environment = {"PATH": os.environ["PATH"], "STAND_IN": str(folder), "FAIL": ""}
        self.commits = 0
        for name in TOOLS:
            self.write(name, (ROOT / name).read_text())
        for name, text in FILES.items():
            self.write(name, text)
        self.write("scripts/lib.sh", self.read("scripts/lib.sh") + "require() { :; }\nprepare_python() { :; }\n")
        self.write(".build-venv/bin/python", f'#!/bin/sh\nexec "{sys.executable}" "$@"\n')
        self.set_program("1.9.0")
        self.git("init")
        self.first = self.commit()

    def write(self, name: str, text: str) -> None:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def read(self, name: str) -> str:
        return (self.root / name).read_text()

    def set_program(self, version: str) -> None:
        self.write("../meshnode", f"#!/bin/sh\necho meshnode {version}\n")

    def git(self, *arguments: str, **environment: str) -> str:
        return subprocess.check_output(
            ["git", *arguments], cwd=self.root, env=self.environment | environment, text=True).strip()

    def commit(self) -> str:
        self.commits += 1
        self.git("add", ".")
        self.git("-c", "user.name=Ada", "-c", "user.email=ada@example.org", "commit", "--allow-empty", "-m", "Work",
                 GIT_COMMITTER_DATE=f"2021-01-{self.commits:02}T00:00:00Z")
        return self.git("rev-parse", "HEAD")[:8]

    def start(self, *arguments: str, **environment: str) -> subprocess.Popen:
        return subprocess.Popen(
            [self.root / "scripts/add-release", *arguments], cwd=self.folder, env=self.environment | environment,
            stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def add(self, *arguments: str) -> str:
        process = self.start(*arguments)
        output, errors = process.communicate(timeout=SECONDS)
        assert process.returncode == 0, errors
        return output

    def expect_failure(self, process: subprocess.Popen, words: str) -> None:
        _, errors = process.communicate(timeout=SECONDS)
        assert process.returncode == 1 and words in errors and "Traceback" not in errors, errors
        assert self.git("status", "--porcelain") == ""
        assert not list(self.root.glob(".build-add-release*"))

    def releases(self) -> list[str]:
        command = [sys.executable, "-c", "import releases; print(*releases.RELEASES)"]
        return subprocess.check_output(command, cwd=self.root / "Tests/Compatibility", text=True).split()


@pytest.fixture
def checkout(tmp_path: pathlib.Path) -> Checkout:
    return Checkout(tmp_path)


def test_a_release_is_written_and_the_version_raised(checkout: Checkout):
    checkout.write(SOURCE, FILES[SOURCE] + "// Later.\n")
    assert "move later entries" not in checkout.add(checkout.first)

    folder = f"Tests/Compatibility/{checkout.first}"
    assert json.loads(checkout.read(f"{folder}/release.json"))["version"] == "1.9.0"
    assert checkout.read(f"{folder}/environment.txt") == FILES[SOURCE]
    assert checkout.read(f"{folder}/state.tar.gz") == str(checkout.folder / "meshnode")
    assert {path.name for path in (checkout.root / PREVIOUS).iterdir()} == {"release.json", "state.tar.gz"}
    source = checkout.read(SOURCE)
    assert '"1.10.0"' in source and "// Later." in source and "2020-12-31" not in source
    assert checkout.read("CHANGELOG.md") == "# Changes\n\n## 1.10.0\n\n## 1.9.0\n\n- Tables.\n"
    assert checkout.read("README.md") == "This is version 1.10. It takes 1.9 ms.\n"
    assert checkout.read("docs/assess/comparison.md") == "MeshNode 1.10 is faster than MeshNode 1.9.0 was.\n"
    assert checkout.read("docs/serve/install.md") == "meshnode_1.10.0-1.deb, meshnode-1.10.0.whl; nodes before 1.9.0\n"
    assert checkout.read("deploy/kubernetes/meshnode.yaml") == "image: meshnode:1.10.0\n"
    debian = checkout.read("deploy/debian/changelog")
    assert debian.startswith(DEBIAN_ENTRY.replace("1.9.0", "1.10.0").partition("Thu")[0])
    assert debian.endswith(f" +0000\n\n{DEBIAN_ENTRY}")


def test_releases_are_found_in_their_order_and_only_once(checkout: Checkout):
    between = checkout.commit()
    first = checkout.commit()
    checkout.add("HEAD", "2.0.0")
    second = checkout.commit()
    checkout.expect_failure(checkout.start(first), "is a release already")
    checkout.expect_failure(checkout.start(between), "is not newer than the last release")
    checkout.expect_failure(checkout.start(second), 'reports "meshnode 1.9.0", but this checkout has version 2.0.0')
    checkout.set_program("2.0.0")
    checkout.write("CHANGELOG.md", checkout.read("CHANGELOG.md").replace("## 2.0.0\n", "## 2.0.0\n\n- Later.\n"))
    assert "move later entries to 2.1.0" in checkout.add(second)
    assert checkout.releases() == ["00000000", first, second]


@pytest.mark.parametrize("arguments, failure, words", [
    (["0123abc"], "", 'no commit "0123abc"'),
    (["HEAD", "2.0"], "", 'invalid version "2.0"'),
    (["HEAD", "1.9.0"], "", "must be higher than 1.9.0"),
    (["HEAD"], "program", "obtaining the program failed"),
    (["HEAD"], "snapshot", "writing the snapshot failed"),
    (["HEAD"], "state", "writing the state directory failed"),
    (["HEAD"], "labs", "writing the folders of labs failed"),
    # The very last step fails, when the version is raised and the previous snapshot is gone already.
    (["HEAD"], "taken", "not empty"),
])
def test_a_failure_changes_nothing(checkout: Checkout, arguments: list[str], failure: str, words: str):
    checkout.expect_failure(checkout.start(*arguments, FAIL=failure), words)


def test_a_commit_of_another_branch_is_refused(checkout: Checkout):
    other = checkout.commit()
    checkout.git("reset", "--hard", checkout.first)
    checkout.expect_failure(checkout.start(other), "not part of this branch")


def test_a_changelog_without_the_version_is_noticed_before_the_slow_steps(checkout: Checkout):
    checkout.write("CHANGELOG.md", "# Changes\n")
    checkout.expect_failure(checkout.start(checkout.commit(), FAIL="program"), 'must have the heading "## 1.9.0"')


def test_sources_without_git_are_refused(checkout: Checkout):
    shutil.rmtree(checkout.root / ".git")
    assert "git clone" in checkout.start("HEAD").communicate(timeout=SECONDS)[1]


@pytest.mark.parametrize("ending", [signal.SIGINT, signal.SIGTERM])
def test_an_interruption_changes_nothing_and_ends_the_writer(checkout: Checkout, ending: signal.Signals):
    process = checkout.start("HEAD", FAIL="hang")
    writer = wait_for("the writer runs", lambda: int((checkout.folder / "writer").read_text()), SECONDS)
    process.send_signal(ending)
    process.wait(SECONDS)
    assert not is_running(writer)
    assert "interrupted. Nothing has changed" in process.communicate(timeout=SECONDS)[1]
    assert checkout.git("status", "--porcelain") == ""


def test_the_version_of_this_repository_can_be_raised():
    changed = raise_version(ROOT, read_version(ROOT), Version(99, 0, 0), datetime.datetime.now(datetime.timezone.utc))
    assert {str(path.relative_to(ROOT)) for path in changed} >= {
        SOURCE, "CHANGELOG.md", "deploy/debian/changelog", "deploy/kubernetes/meshnode.yaml", "docs/serve/install.md",
        "docs/assess/comparison.md"}


@pytest.mark.parametrize("now, expected", [
    ("2027-01-20T23:59", "2027-01-20T12:00"),
    ("2027-01-20T08:00", "2027-01-19T12:00"),
    ("2027-01-04T12:00", "2027-01-04T12:00"),
    ("2027-03-04T11:59", "2027-02-28T12:00"),
])
def test_state_is_written_at_noon_and_late_enough_in_the_month(now: str, expected: str):
    def seconds(text: str) -> int:
        return int(datetime.datetime.fromisoformat(f"{text}+00:00").timestamp())

    assert writing_time(seconds(now)) == seconds(expected)
