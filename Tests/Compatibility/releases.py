"""The releases whose promises are tested, and their programs."""

import functools
import pathlib
import subprocess

from harness import ROOT

# Oldest first.
RELEASES = ["ce80511", "7408211"]


@functools.cache
def program(release: str) -> pathlib.Path:
    """The first call in a checkout may build it, which takes minutes."""
    done = subprocess.run([ROOT / "scripts/released-program", release], check=True, stdin=subprocess.DEVNULL,
                          stdout=subprocess.PIPE, text=True)
    return pathlib.Path(done.stdout.removesuffix("\n"))
