"""Runs real nodes under random faults, and checks what their clients saw. See docs/internals/storm.md."""

from __future__ import annotations

import argparse
import asyncio
import os
import pathlib
import random
import shlex
import shutil
import sys
import tempfile
import traceback

from . import checker, report
from .node import SetupError
from .run import run_storm

MAX_SECONDS = 3600


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/storm", description=__doc__)
    seeds = parser.add_mutually_exclusive_group()
    seeds.add_argument("--seed", type=int, action="append", metavar="N", help="run this storm; repeatable")
    seeds.add_argument("--storms", type=int, default=1, metavar="N", help="run this many with new seeds (default: 1)")
    parser.add_argument("--seconds", type=int, default=90, metavar="N", help="of faults in each storm (default: 90)")
    parser.add_argument("--program", type=pathlib.Path, metavar="PATH",
                        help="the meshnode to test (default: $MESHNODE, or a release build)")
    parser.add_argument("--old-program", type=pathlib.Path, metavar="PATH",
                        help="the meshnode to upgrade from (default: the last release)")
    options = parser.parse_args()
    if not 1 <= options.seconds <= MAX_SECONDS:
        parser.error(f"--seconds is {options.seconds}: expected 1 to {MAX_SECONDS}")
    if options.storms < 1:
        parser.error(f"--storms is {options.storms}: expected 1 or more")
    for program in filter(None, (options.program, options.old_program)):
        if not program.is_file() or not os.access(program, os.X_OK):
            parser.error(f"{program} is not a program")
    return options


def run_and_check(seed: int, seconds: int, program: pathlib.Path, old_program: pathlib.Path | None) -> bool:
    """Returns whether all rules held. Otherwise the logs and the history are kept."""
    print(f"seed {seed}: {seconds} s of faults", flush=True)
    folder = pathlib.Path(tempfile.mkdtemp(prefix=f"meshnode-storm-{seed}-"))
    try:
        history, left_out = asyncio.run(run_storm(seed, seconds, program, old_program, folder))
    except SetupError as error:
        print(f"ERROR {error}")
    except Exception as error:
        print(f"{traceback.format_exc()}ERROR the storm itself has failed: {error!r}")
    else:
        for kind, reason in left_out.items():
            print(f'LEFT OUT: the storm\'s faults "{kind.value}": {reason}')
        print(f"seed {seed}: {report.summary(history)}")
        violations = checker.check(history)
        if not violations:
            shutil.rmtree(folder)
            return True
        history.write(folder / "history.jsonl")
        for rule, found in violations.items():
            print(report.describe(history, rule, found))
    command = ["scripts/storm", "--seed", str(seed), "--seconds", str(seconds), "--program", str(program)]
    if old_program:
        command += ["--old-program", str(old_program)]
    print(f"FAILED seed {seed}. Its files are in {folder}. To repeat it: {shlex.join(command)}", flush=True)
    return False


def main() -> int:
    options = parse_options()
    program = pathlib.Path(os.environ["MESHNODE"]).resolve()
    old_program = options.old_program and options.old_program.resolve()
    seeds = options.seed or [random.randrange(1 << 32) for _ in range(options.storms)]
    failed = [seed for seed in seeds if not run_and_check(seed, options.seconds, program, old_program)]
    print(f"{len(seeds) - len(failed)} passed, {len(failed)} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
