"""The wheel of the program under test."""

import pathlib
import subprocess
import sys

from testkit.rigs.harness import PROGRAM, ROOT


def pack(folder: pathlib.Path, program: pathlib.Path = PROGRAM) -> pathlib.Path:
    command = [sys.executable, "-B", ROOT / "scripts/pack_wheel.py", folder, program, "1.0", "0"]
    return folder / subprocess.check_output(command, text=True).strip()
