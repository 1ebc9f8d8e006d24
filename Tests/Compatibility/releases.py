"""The releases. Each has a folder here, from scripts/add-release.

The stored data of all of them must open. Only the last one has a snapshot, and only its program is ever run.
"""

import functools
import json
import pathlib
import subprocess

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]


def commit_time(release: str) -> int:
    return int(json.loads((HERE / release / "release.json").read_text())["committedAt"])


#: Their commits, oldest first.
RELEASES = sorted((archive.parent.name for archive in HERE.glob("*/state.tar.gz")), key=commit_time)
LAST_RELEASE = RELEASES[-1]


def since(release: str) -> list[str]:
    """That release and all later ones."""
    return RELEASES[RELEASES.index(release):]


@functools.cache
def obtain_program() -> "subprocess.CompletedProcess[str]":
    """Its output is the path of the last release's program. The first call in a checkout may build it, for minutes."""
    return subprocess.run([ROOT / "scripts/released-program", LAST_RELEASE], check=False, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True)
