"""The releases whose promises are tested, and their programs."""

import functools
import subprocess

from testkit.rigs.harness import ROOT

# Oldest first. The first two are version 0.1.0, and the others are 0.2.0 and 0.3.0.
RELEASES = ["ce80511", "7408211", "f4750146", "28bc51b4"]


@functools.cache
def obtain_program(release: str) -> subprocess.CompletedProcess:
    """Its output is the program's path. The first call in a checkout may build the program, which takes minutes."""
    return subprocess.run([ROOT / "scripts/released-program", release], check=False, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True)
