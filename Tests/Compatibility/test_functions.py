"""The Globus Compute functions that the last release has registered stay in use, and work with today's node."""

import concurrent.futures
import contextlib
import json
import subprocess

import httpx
import pytest
from cluster import Cluster
from federations import federation

from testkit.clients.globus_commands import CHAT, COMPUTE, change, client_token, register
from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM, run
from testkit.rigs.nodes import TOKENS
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation

SECONDS = 90
JOB_MODEL = {"id": "job", "backend": {"kind": "globusCompute", "style": "job", "endpoint": ENDPOINT}}
SHARED_JOB = {"name": "a100", "scheduler": "globusCompute", "endpoint": ENDPOINT, "gpus": 1}
SHARED_MODEL = {"id": "shared", "backend": {"kind": "job", "sharedJob": "a100"}}


class Site:
    """One node that uses every function of a release, and the emulation of Globus."""

    def __init__(self, stack, folder, released):
        self.released, self.files = released, folder.resolve() / "files"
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

    def register_as_released(self, *options):
        """Returns the ids by the functions' names."""
        command = [self.released, "globus", "register", "--config", self.node.configuration, "--json", *options]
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


@pytest.fixture
def site(released, tmp_path):
    with contextlib.ExitStack() as stack:
        yield Site(stack, tmp_path, released)


def test_a_node_works_with_a_releases_functions_until_the_operator_renews_them(site):
    old = site.register_as_released()
    assert set(old) == {"meshnode_inference", "meshnode_status", "meshnode_batch", "meshnode_jobs"}
    change(site.node.configuration, lambda fields: fields["globusCompute"].update(requestsPerTenSeconds=500))
    site.node.start(PROGRAM)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        checking = pool.submit(site.check)
        wait_for("a stream", lambda: site.node.chat(CHAT_MODEL, stream=True).text.endswith("[DONE]\n\n"), SECONDS)
        assert [line["response"]["status_code"] for line in site.run_batch()] == [200]
        wait_for("a job answers", lambda: site.node.chat("job").is_success, SECONDS)
    checked = checking.result()
    assert checked.returncode == 0, checked
    assert site.registrations() == len(old)
    assert "globus register" not in site.status()

    for name, new in register(site.node.configuration).items():
        assert new["new"] == (site.source(new["id"]) != site.source(old[name])), name


def test_a_releases_public_function_stays_on_offer_to_other_sites(site):
    old = site.register_as_released("--public")
    direct = {"entrySites": ["entry"], "maxAgeSeconds": 300}
    change(site.node.configuration, lambda fields: fields["models"][0]["backend"].update(direct=direct))
    site.node.start(PROGRAM)
    wait_for("a task answers", lambda: site.node.chat(CHAT_MODEL).is_success, SECONDS)
    assert site.registrations() == len(old)


def test_a_shared_job_works_with_the_releases_function(site):
    old = site.register_as_released()

    def share(fields):
        fields.update(models=[SHARED_MODEL], sharedJobs=[SHARED_JOB])
        fields["globusCompute"].update(requestsPerTenSeconds=500)

    change(site.node.configuration, share)
    site.node.start(PROGRAM)
    wait_for("the shared job answers", lambda: site.node.chat("shared").is_success, SECONDS)
    assert site.registrations() == len(old)
