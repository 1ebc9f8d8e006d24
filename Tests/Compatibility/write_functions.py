"""Lets a release register all of its Globus Compute functions, for `test_functions.py`, which uses the same site.

    MESHNODE=PROGRAM python write_functions.py FOLDER

scripts/add-release runs this. It copies the node's globus-functions.json into the folder.
"""

import contextlib
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

import httpx
from cluster import Cluster
from federations import federation

from testkit.clients.globus_commands import CHAT, COMPUTE, client_token
from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM, run
from testkit.rigs.nodes import TOKENS
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation

SECONDS = 90
FILE = "globus-functions.json"
JOB_MODEL = {"id": "job", "backend": {"kind": "globusCompute", "style": "job", "endpoint": ENDPOINT}}


class Site:
    """One node that uses every function, and the emulation of Globus."""

    def __init__(self, stack, folder):
        self.files = folder.resolve() / "files"
        stub = stack.enter_context(contextlib.closing(Stub()))
        cluster = stack.enter_context(contextlib.closing(Cluster(folder / "cluster")))
        command = ["job-server", "{socket}", "--name"]
        (cluster.folder / "job.json").write_text(json.dumps({"command": [*command, "job"]}))
        (cluster.folder / "a100.json").write_text(json.dumps({"commands": {"shared": [*command, "shared"]}}))
        environment = cluster.environment | {"MESHNODE_JOBS": str(cluster.folder), "MESHNODE_SCHEDULER": "pbs"}
        endpoint = {"id": ENDPOINT, "name": "login", "workers": 4, "environment": environment}
        self.globus = stack.enter_context(emulation(folder, endpoints=[endpoint], rateLimit={"requests": 1000}))
        (folder / "secret").touch(0o600)
        (folder / "secret").write_text(SECRET)
        compute = {"clientId": CLIENT, "secretFile": str(folder / "secret"),
                   "services": dict.fromkeys(("auth", "groups", "compute"), self.globus.url)}
        tasks = {"kind": "globusCompute", "endpoint": ENDPOINT, "server": {"url": f"http://127.0.0.1:{stub.port}"},
                 "status": {"endpoint": ENDPOINT}, "batch": {"directories": [f"{self.files}/{{username}}"]}}
        models = [{"id": CHAT_MODEL, "backend": tasks}, JOB_MODEL]
        [self.node] = stack.enter_context(federation(folder, {"gpu": {"models": models, "globusCompute": compute}}))
        self.stored_keys = pathlib.Path(json.loads(self.node.configuration.read_text())["stateDirectory"], FILE)

    def register_with(self, program, *options):
        """Returns the ids by the functions' names."""
        command = [program, "globus", "register", "--config", self.node.configuration, "--json", *options]
        done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=SECONDS)
        return {function["name"]: function["id"] for function in json.loads(done.stdout)["functions"]}

    def source(self, function):
        url = f"{self.globus.url}/v2/functions/{function}"
        return httpx.get(url, headers=client_token(self.globus, COMPUTE)).raise_for_status().json()["function_code"]

    def registrations(self):
        return [request["route"] for request in self.globus.requests()].count("register")

    def check(self):
        return run("globus", "check", "--config", self.node.configuration, seconds=SECONDS)

    def status(self):
        return " ".join(run("status", "--node", self.node.client.base_url, token=TOKENS["operator"]).stdout.split())

    def run_batch(self):
        (self.files / "user").mkdir(parents=True)
        line = {"custom_id": "1", "method": "POST", "url": "/v1/chat/completions", "body": CHAT}
        (self.files / "user/in.jsonl").write_text(json.dumps(line) + "\n")
        order = {"input_file": f"{self.files}/user/in.jsonl", "model": CHAT_MODEL}
        batch = self.node.post("/resource_server/gpu/vllm/v1/batches", json=order).raise_for_status().json()["batch_id"]
        wait_for("the batch is completed",
                 lambda: self.node.read(f"/resource_server/v1/batches/{batch}", "user") == "completed", SECONDS)
        [results] = self.files.rglob("*.results.jsonl")
        return [json.loads(line) for line in results.read_text().splitlines()]


def main():
    if len(sys.argv) != 2 or "MESHNODE" not in os.environ:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        site = Site(stack, pathlib.Path(folder))
        site.register_with(PROGRAM)
        shutil.copyfile(site.stored_keys, pathlib.Path(sys.argv[1], FILE))


if __name__ == "__main__":
    main()
