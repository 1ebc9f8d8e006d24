"""The releases whose promises are tested, and their programs. Each has a folder here, from scripts/add-release."""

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


@functools.cache
def obtain_program(release: str) -> "subprocess.CompletedProcess[str]":
    """Its output is the program's path. The first call in a checkout may build the program, which takes minutes."""
    return subprocess.run([ROOT / "scripts/released-program", release], check=False, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True)
