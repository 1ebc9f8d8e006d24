"""The commands of PBS, as a stand-in that runs jobs as local processes."""

import contextlib
import json
import os
import pathlib
import shlex
import signal
import sys
from collections.abc import Iterator

from testkit.standalone import STANDALONE


@contextlib.contextmanager
def pbs_commands(parent: pathlib.Path) -> Iterator[pathlib.Path]:
    """Yields the folder with the commands and the jobs' records. All jobs are killed at the end."""
    folder = parent / "pbs"
    folder.mkdir()
    stand_in = STANDALONE / "pbs_stand_in.py"
    for name in ("qsub", "qselect", "qstat", "qdel"):
        command = shlex.join([sys.executable, str(stand_in), str(folder), name])
        (folder / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (folder / name).chmod(0o755)
    try:
        yield folder
    finally:
        for path in folder.glob("*.json"):
            with contextlib.suppress(ProcessLookupError, TypeError):
                os.killpg(json.loads(path.read_text())["pid"], signal.SIGKILL)
