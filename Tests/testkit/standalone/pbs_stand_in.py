"""A stand-in for `qsub`, `qselect`, `qstat` and `qdel`, with the outputs and exit codes of OpenPBS.

The first argument is its folder and the second the command. A job runs at once, unless the file `full` exists there.
"""

import contextlib
import json
import os
import pathlib
import signal
import subprocess
import sys
import time

folder, command, arguments = pathlib.Path(sys.argv[1]), sys.argv[2], sys.argv[3:]


def fail(status, text):
    print(f"{command}: {text}", file=sys.stderr)
    sys.exit(status % 256)


def is_running(pid):
    """A zombie has ended, unless it has other threads."""
    try:
        fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return False
    state, threads = fields[0], int(fields[17])
    return state not in ("Z", "X") or threads > 1


def all_jobs():
    return {path.stem + ".pbs01": json.loads(path.read_text()) for path in folder.glob("*.json")}


def live_jobs():
    return {name: job for name, job in all_jobs().items() if job["pid"] is None or is_running(job["pid"])}


def describe(name, job):
    options = job["options"]
    attributes = {"Job_Name": options[options.index("-N") + 1], "Job_Owner": "root@login1"}
    if job["pid"] and not is_running(job["pid"]):
        attributes |= {"job_state": "F", "substate": 93, "Exit_status": 1}
    elif job["pid"]:
        attributes |= {"job_state": "R", "exec_host": "x1/0*64+x2/0*64", "stime": time.ctime(job["at"]),
                       "substate": 42, "run_count": 1,
                       "resources_used.walltime": time.strftime("%H:%M:%S", time.gmtime(time.time() - job["at"]))}
    else:
        attributes |= {"job_state": "Q", "substate": 10, "estimated.start_time": time.ctime(job["at"] + 7200),
                       "comment": "Not Running: Insufficient amount of resource: ngpus"}
    attributes |= {"Resource_List.nodect": 2, "Resource_List.walltime": options[-1].rpartition("=")[2]}
    print(f"Job Id: {name}", *(f"    {key} = {value}" for key, value in attributes.items()), "", sep="\n")


if (folder / "down").exists():
    fail(15010, "cannot connect to server pbs01 (errno=15010)")
if command == "qsub":
    number = len(list(folder.glob("*.sh"))) + 1
    script = folder / f"{number}.sh"
    script.write_text(sys.stdin.read())
    pid = None if (folder / "full").exists() or "-h" in arguments else subprocess.Popen(
        ["bash", script], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True).pid
    (folder / "next").write_text(json.dumps({"pid": pid, "options": arguments, "at": time.time()}))
    (folder / "next").rename(folder / f"{number}.json")
    print(f"{number}.pbs01")
elif command == "qselect":
    print(*live_jobs(), sep="\n")
elif command == "qstat":
    jobs = all_jobs() if "-x" in arguments else live_jobs()
    names = [argument for argument in arguments if not argument.startswith("-")]
    for name in filter(jobs.get, names):
        describe(name, jobs[name])
    if set(names) - set(jobs) and "-E" not in arguments:
        fail(15001, "Unknown Job Id")
elif job := live_jobs().get(arguments[0]):
    if job["pid"]:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(job["pid"], signal.SIGTERM)
    else:
        (folder / arguments[0]).with_suffix(".json").unlink()
