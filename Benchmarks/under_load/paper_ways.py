"""The ways from a client to the paper's servers. Globus is the project's emulation, and PBS a stand-in."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable

from cache_routing.routers import close_quietly, run_nginx, url

from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Sites
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation
from testkit.stand_ins.pbs import pbs_commands

from .routers import Setup, api_port, tokens

#: The most that the emulation has. Each is a process while it runs a task.
TASK_WORKERS = 256


def start_sites(setup: Setup, model: dict[str, object], endpoint: dict[str, object]) -> Sites:
    globus = setup.stack.enter_context(emulation(setup.folder, endpoints=[{"id": ENDPOINT, **endpoint}]))
    secret = setup.folder / "secret"
    secret.touch(0o600)
    secret.write_text(SECRET)
    compute = {"clientId": CLIENT, "secretFile": str(secret),
               "services": dict.fromkeys(("auth", "groups", "compute"), globus.url)}
    sites = Sites(setup.folder, [], globusCompute=compute)
    setup.stack.callback(close_quietly, sites)
    sites.gpu.restart(models=[model])
    sites.entry.restart(tokens=tokens())
    wait_for("a first answer", lambda: sites.entry.ask().status_code == 200, SECONDS)
    return sites


def as_tasks(setup: Setup) -> int:
    [port] = setup.server_ports
    backend = {"kind": "globusCompute", "endpoint": ENDPOINT, "server": {"url": url(port)}}
    # A version manager's python3 is a script, which would take longer than the task.
    endpoint = {"workers": TASK_WORKERS, "python": os.path.realpath(sys.executable)}
    return api_port(start_sites(setup, {"id": "m", "backend": backend}, endpoint).entry)


def as_jobs(setup: Setup) -> int:
    """Each job runs a server of its own."""
    count = len(setup.server_ports)
    commands = setup.stack.enter_context(pbs_commands(setup.folder))
    command = ["env", f"PYTHONPATH={os.environ['PYTHONPATH']}",
               sys.executable, "-m", "under_load.paper_server", "{socket}"]
    (setup.folder / "m.json").write_text(json.dumps({"command": command, "walltimeSeconds": 5400}))
    environment = {"PATH": f"{commands}:{os.environ['PATH']}", "HOME": str(setup.folder),
                   "MESHNODE_JOBS": str(setup.folder), "MESHNODE_SCHEDULER": "pbs"}
    model: dict[str, object] = {
        "id": "m", "servers": {"min": count, "max": count},
        "backend": {"kind": "globusCompute", "style": "job", "endpoint": ENDPOINT}}
    sites = start_sites(setup, model, {"environment": environment})
    sites.gpu.await_jobs("serving", count)
    return api_port(sites.entry)


def directly(setup: Setup) -> int:
    """Several servers stand behind nginx."""
    if len(setup.server_ports) == 1:
        return setup.server_ports[0]
    return run_nginx(setup.server_ports, setup.folder, setup.stack)


#: Each returns the port at which users enter.
WAYS: dict[str, Callable[[Setup], int]] = {"direct": directly, "job": as_jobs, "task": as_tasks}
