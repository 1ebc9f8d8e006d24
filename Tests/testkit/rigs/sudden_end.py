"""Kills a program at a chosen moment."""

import pathlib
import subprocess

from testkit.rigs.sites import COMPILER


def killed_at(call: str, count: int, folder: pathlib.Path) -> dict[str, str]:
    """The variables with which a program is killed when it calls a function for the `count`th time."""
    library = folder / "sudden_end.so"
    if not library.exists():
        source = pathlib.Path(__file__).with_suffix(".c")
        subprocess.run([COMPILER, "-shared", "-fPIC", source, "-o", library], check=True)
    return {"LD_PRELOAD": str(library), "KILL_AT": call, "KILL_AT_COUNT": str(count)}
