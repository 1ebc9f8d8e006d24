"""A stand-in for GPUs: gpu_stand_in.py FOLDER MODEL SHARE [--worker] [--deaf] -- COMMAND...

It notes in FOLDER which GPUs a server was given, and whether they had room, and then becomes the server. The GPUs are
in use until all of its processes have ended. `--worker` leaves a daemon behind, and `--deaf` ignores signals.
"""

import fcntl
import json
import os
import pathlib
import signal
import sys

VARIABLES = ("CUDA_VISIBLE_DEVICES", "HIP_VISIBLE_DEVICES", "ZE_AFFINITY_MASK", "ROCR_VISIBLE_DEVICES")
#: The shares of a full GPU add up to the default of `gpuMemoryFraction`.
FULL = 0.9


def is_in_use(path: pathlib.Path) -> bool:
    with path.open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        return False


def starts(folder: pathlib.Path) -> list[dict]:
    """All servers so far, in order."""
    paths = sorted(folder.glob("*.start"), key=lambda path: int(path.stem))
    return [{**json.loads(path.read_text()), "isRunning": is_in_use(path)} for path in paths]


def main() -> None:
    folder, model, share = pathlib.Path(sys.argv[1]), sys.argv[2], float(sys.argv[3])
    options, command = sys.argv[4:sys.argv.index("--")], sys.argv[sys.argv.index("--") + 1:]
    gpus, job = os.environ[VARIABLES[0]].split(","), os.environ.get("SLURM_JOB_ID", str(os.getsid(0)))
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        earlier = starts(folder)
        others = [start for start in earlier if start["isRunning"] and start["job"] == job]
        fullest = max(share + sum(other["share"] for other in others if gpu in other["gpus"]) for gpu in gpus)
        # All of the server's processes inherit this file, and with it its lock.
        record = os.open(folder / "new", os.O_CREAT | os.O_WRONLY)
        os.set_inheritable(record, True)
        fcntl.flock(record, fcntl.LOCK_EX)
        os.write(record, json.dumps({
            "model": model, "share": share, "gpus": gpus, "job": job, "pid": os.getpid(), "keeper": os.getppid(),
            "isOverbooked": fullest > FULL + 0.0001,
            "variables": [os.environ.get(name) for name in VARIABLES]}).encode())
        os.rename(folder / "new", folder / f"{len(earlier)}.start")
    if "--deaf" in options:
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_IGN)
    if "--worker" in options and os.fork() == 0:
        os.setsid()
        if os.fork() == 0:
            os.closerange(0, 3)
            signal.pause()
        os._exit(0)
    os.execv(command[0], command)


if __name__ == "__main__":
    main()
