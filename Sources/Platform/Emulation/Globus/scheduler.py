"""A stand-in for Slurm's sbatch, squeue and scancel, at an emulated endpoint. It is called by those names.

Every job starts at once, as a process on this machine. It ends at its walltime, when it is cancelled, or with the
process that EMULATION_PID names. Each job is a file in the folder `jobs` beside this program. As with Slurm, a job is
listed for five minutes after its end.
"""

from __future__ import annotations

import contextlib
import json
import os
import pathlib
import signal
import subprocess
import sys
import time

JOBS = pathlib.Path(sys.argv[0]).with_name("jobs")
HISTORY_SECONDS = 300


def option(name: str) -> str:
    return [word.partition("=")[2] for word in sys.argv if word.startswith(f"--{name}=")][-1]


def is_emulation_running() -> bool:
    try:
        os.kill(int(os.environ["EMULATION_PID"]), 0)
    except ProcessLookupError:
        return False
    return True


def line(job: str, name: str, state: str, start: int, end: int) -> str:
    return f"{job}|{name}|{state}|{start}|{end}|{min(int(time.time()), end) - start}|1|emulated|None|node=1|N/A|N/A|"


def sbatch() -> None:
    if "--test-only" in sys.argv:
        return print("sbatch: a stand-in for Slurm would start it now", file=sys.stderr)
    hours, minutes, seconds = map(int, option("time").split(":"))
    script, job, start = sys.stdin.read(), os.getpid(), int(time.time())
    end = start + (hours * 60 + minutes) * 60 + seconds
    JOBS.mkdir(exist_ok=True)
    record = JOBS / f"{job}.json"
    record.with_suffix(".sh").write_text(script)
    record.with_suffix(".new").write_text(json.dumps([option("job-name"), start, end]))
    record.with_suffix(".new").rename(record)
    print(job, flush=True)
    if os.fork():
        return
    os.setsid()
    process = subprocess.Popen(["bash", record.with_suffix(".sh")], start_new_session=True, stdout=subprocess.DEVNULL,
                               env={**os.environ, "SLURM_JOBID": str(job)})
    while process.poll() is None and record.exists() and time.time() < end and is_emulation_running():
        time.sleep(0.05)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    if not record.exists():
        state = "CANCELLED"
    elif time.time() >= end:
        state = "TIMEOUT"
    else:
        state = "FAILED" if process.wait() else "COMPLETED"
    with contextlib.suppress(OSError):
        record.with_suffix(".ended").write_text(line(str(job), option("job-name"), state, start, int(time.time())))
    for path in (record, record.with_suffix(".sh")):
        path.unlink(missing_ok=True)


def squeue() -> None:
    for record in JOBS.glob("*.json"):
        with contextlib.suppress(FileNotFoundError):
            name, start, end = json.loads(record.read_text())
            print(line(record.stem, name, "RUNNING", start, end))
    for record in JOBS.glob("*.ended"):
        fields = record.read_text().split("|")
        if len(fields) > 4 and time.time() - int(fields[4]) < HISTORY_SECONDS:
            print("|".join(fields))


def scancel() -> None:
    (JOBS / f"{int(sys.argv[1])}.json").unlink(missing_ok=True)


{"sbatch": sbatch, "squeue": squeue, "scancel": scancel}[pathlib.Path(sys.argv[0]).name]()
