"""A stand-in for `sbatch`, `squeue` and `scancel`: slurm_stand_in.py FOLDER COMMAND ARGUMENT...

A job starts on the first host that it does not exclude. While FOLDER has the file `PARTITION.full`, it stays queued.
"""

import contextlib
import fcntl
import json
import os
import pathlib
import signal
import subprocess
import sys
import time

HOSTS = ("gpu01", "gpu02")
QUEUE_SECONDS = 7200
WALLTIME_SECONDS = 14_400


def read_jobs(folder: pathlib.Path) -> list[dict]:
    path = folder / "jobs.json"
    return json.loads(path.read_text()) if path.exists() else []


def is_running(pid: int) -> bool:
    try:
        return pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in ("Z", "X")
    except OSError:
        return False


def schedule(folder: pathlib.Path, job: dict) -> None:
    options = job["options"]
    if job["state"] == "PENDING" and not (folder / f"{options.get('--partition', 'gpu')}.full").exists():
        host = next(host for host in HOSTS if host not in options.get("--exclude", ""))
        process = subprocess.Popen(
            ["bash", folder / f"{job['id']}.sh"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
            start_new_session=True, env={**os.environ, "SLURM_JOB_ID": job["id"], "SLURMD_NODENAME": host})
        job.update(state="RUNNING", host=host, pid=process.pid, start=int(time.time()))
    elif job["state"] in ("RUNNING", "COMPLETING") and not is_running(job["pid"]):
        job["state"] = "COMPLETED" if job["state"] == "RUNNING" else "CANCELLED"


def cancel(job: dict) -> None:
    if job["state"] == "PENDING":
        job["state"] = "CANCELLED"
    elif job["state"] == "RUNNING":
        job["state"] = "COMPLETING"
        with contextlib.suppress(ProcessLookupError):
            os.killpg(job["pid"], signal.SIGTERM)


def describe(job: dict) -> None:
    used = time.strftime("%H:%M:%S", time.gmtime(max(time.time() - job["start"], 0)))
    print(job["id"], job["options"]["--job-name"], job["state"], job["start"], job["start"] + WALLTIME_SECONDS, used,
          1, job["host"], "Resources" if job["state"] == "PENDING" else "None", "N/A", "N/A", "N/A", "0:0", sep="|")


def main(folder: pathlib.Path, command: str, *arguments: str) -> None:
    jobs = read_jobs(folder)
    if command == "sbatch" and "--test-only" not in arguments:
        number = str(len(jobs) + 1)
        (folder / f"{number}.sh").write_text(sys.stdin.read())
        jobs.append({"id": number, "state": "PENDING", "host": "", "start": int(time.time()) + QUEUE_SECONDS,
                     "options": dict(argument.split("=", 1) for argument in arguments if "=" in argument)})
        print(number)
    for job in jobs:
        if command == "scancel" and job["id"] in arguments:
            cancel(job)
        schedule(folder, job)
        if command == "squeue":
            describe(job)
    (folder / "next").write_text(json.dumps(jobs))
    (folder / "next").rename(folder / "jobs.json")


if __name__ == "__main__":
    with pathlib.Path(sys.argv[1], "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        main(pathlib.Path(sys.argv[1]), *sys.argv[2:])
