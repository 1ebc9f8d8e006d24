"""The style `job` against the emulated Globus, with a stand-in for PBS. Tests/Agent has the real agent and Slurm."""

import functools
import json
import os
import pathlib
import subprocess
import sys
import time

import httpx
import pytest
from jobs.test_pbs import pbs  # noqa: F401

from globus.test_globus_commands import check, failed_step
from testkit.clients.globus_commands import COMPUTE, client_token, register
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import ROOT, Mesh, run
from testkit.rigs.job_sites import SECONDS, SERVER, Sites
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation

RECIPE = {"setup": "echo 'it'\\''s @NAME@'", "command": [*SERVER, "{socket}", "--name", "org/m"],
          "options": ["-A", "a b"], "walltimeSeconds": 5400}
MODEL = {"id": "org/m", "start": {"sites": ["*"], "expectedSeconds": 10, "idleSeconds": 5},
         "backend": {"kind": "globusCompute", "style": "job", "endpoint": ENDPOINT}}


class Site:
    def __init__(self, folder, scheduler, globus, sites, environment):
        self.globus, self.sites, self.gpu, self.environment = globus, sites, sites.gpu, environment
        self.pbs, self.recipe, self.home = scheduler, folder / "org-m.json", folder

    @functools.cached_property
    def source(self):
        function = register(self.gpu.path)["meshnode_jobs"]["id"]
        answer = httpx.get(f"{self.globus.url}/v2/functions/{function}", headers=client_token(self.globus, COMPUTE))
        return answer.json()["function_code"].partition(":")[2]

    def call(self, **order):
        """Runs the registered function as a worker would."""
        program = "import json, sys; source, order = json.load(sys.stdin); names = {}; exec(source, names); " \
                  "print(json.dumps(names['meshnode_jobs'](order)))"
        return json.loads(subprocess.run(
            [sys.executable, "-c", program], input=json.dumps([self.source, {"version": 1, **order}]),
            env={**os.environ, **self.environment}, capture_output=True, text=True, check=True).stdout)

    def submit(self, **changes):
        return self.call(**{"action": "submit", "model": "org-m", "name": "meshnode-1", "contact": {"token": "t"},
                            "notAfter": time.time() + 3600, **changes})


@pytest.fixture
def site(tmp_path, pbs):  # noqa: F811
    (tmp_path / "org-m.json").write_text(json.dumps(RECIPE), encoding="utf-8-sig")
    environment = {"PATH": f"{pbs}:{os.environ['PATH']}", "HOME": str(tmp_path), "MESHNODE_JOBS": str(tmp_path),
                   "MESHNODE_SCHEDULER": "pbs", "GLOBUS_COMPUTE_CLIENT_SECRET": SECRET}
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text(SECRET)
    with emulation(tmp_path, endpoints=[{"id": ENDPOINT, "name": "login", "environment": environment}]) as globus:
        compute = {"clientId": CLIENT, "secretFile": str(tmp_path / "secret"),
                   "services": dict.fromkeys(("auth", "groups", "compute"), globus.url)}
        with Sites(tmp_path, [], globusCompute=compute) as sites:
            sites.gpu.reload(models=[MODEL])
            wait_for("the offer", lambda: sites.entry.offer("org/m")["startsFor"] == ["*"], SECONDS)
            wait_for("the function", (tmp_path / "gpu-n1-state/globus-functions.json").exists, SECONDS)
            yield Site(tmp_path, pbs, globus, sites, environment)


def test_a_request_starts_a_job_that_is_released_when_idle(site):
    assert site.sites.entry.ask(name="org/m").status_code == 200
    [job] = site.gpu.await_jobs("serving", name="org/m")
    assert (job["id"], job["nodes"], site.gpu.plan("org/m")["scheduler"]) == ("1.pbs01", 2, "globusCompute")
    submitted = json.loads((site.pbs / "1.json").read_text())
    assert submitted["options"][-6:] == ["-A", "a b", "-N", job["name"], "-l", "walltime=01:30:00"]
    assert SECRET.encode() not in pathlib.Path(f"/proc/{submitted['pid']}/environ").read_bytes()
    assert site.gpu.await_jobs("ended", name="org/m")[0]["detail"] == "no request for 5 s"
    log = site.gpu.command("jobs", "log", "1").stdout
    assert "loading org/m" in log and "only on the login node" in log and "is attached" not in log

    # What follows the first request may quote prompts.
    with (site.home / f".meshnode/jobs/{job['name']}.log").open("a") as log:
        log.write("a prompt\n")
    site.gpu.kill()
    site.gpu.start()
    log = site.gpu.command("jobs", "log", "1").stdout
    assert "it's @NAME@" in log and "only on the login node" in log and "a prompt" not in log


def test_no_order_chooses_a_command(site):
    (site.pbs / "full").touch()
    marker = site.home / "ran"
    for text in (f"$(touch {marker})", f"a'; touch {marker}; '", f"a\nEND_OF_SETTINGS\ntouch {marker}", "../org-m", 7):
        assert "no valid name" in site.submit(name=text)["error"]
        assert "no valid model" in site.submit(model=text)["error"]
        assert "no valid id" in site.call(action="cancel", id=text)["error"]
        assert "no valid name" in site.call(action="log", name=text)["error"]
    assert "no valid action" in site.call(action="run")["error"]
    (site.pbs / "full").unlink()
    evil = f"'\nEND_OF_SETTINGS\nEND_OF_PROGRAM\ntouch {marker} '@SETUP@'"
    for number, contact in enumerate([{"token": evil}, {"token": "t", "command": ["touch", str(marker), "{port}"]}]):
        assert "output" in site.submit(name=f"meshnode-x{number}", contact=contact, setup=f"touch {marker}",
                                       command=["touch", str(marker), "{port}"], options=["-S", "/bin/false"])
    wait_for("the jobs have ended", lambda: "Job Id" not in site.call(action="list")["output"], SECONDS)
    assert not marker.exists() and "/bin/false" not in (site.pbs / "1.json").read_text()


def test_the_accounts_other_jobs_are_neither_shown_nor_cancelled(site):
    (site.pbs / "full").touch()
    other = subprocess.run([site.pbs / "qsub", "-N", "thesis", "-l", "walltime=1"], input="true", text=True,
                           capture_output=True, check=True).stdout.strip()
    own = site.submit()["output"].strip()
    listing = site.call(action="list")["output"]
    assert own in listing and "thesis" not in listing and "Job_Owner" not in listing
    for job in (other, own):
        assert "error" not in site.call(action="cancel", id=job)
    assert subprocess.run([site.pbs / "qselect"], capture_output=True, text=True).stdout.split() == [other]


def test_a_submission_works_once_and_not_late(site):
    (site.pbs / "full").touch()
    assert site.submit() == site.submit() == site.submit(notAfter=0) == {"output": "1.pbs01\n"}
    assert "too late" in site.submit(name="meshnode-2", notAfter=time.time() - 3600)["error"]
    assert site.call(action="list")["output"].count("Job Id") == 1


def test_a_mistake_in_the_recipe_is_named(site):
    for text, said in [("{", "is not JSON"), ("[]", "not a JSON object"), ("{}", "strings as command"),
                       (json.dumps({**RECIPE, "command": ["vllm"]}), "neither {socket} nor {port}"),
                       (json.dumps({**RECIPE, "walltimeSeconds": "1:00:00"}), "as walltimeSeconds"),
                       (json.dumps({**RECIPE, "option": []}), 'unknown field "option"')]:
        site.recipe.write_text(text)
        assert said in site.call(action="rehearse", model="org-m")["error"]
    site.recipe.unlink()
    assert "org-m.json in MESHNODE_JOBS cannot be read" in site.sites.entry.ask(name="org/m").text


def test_a_recipe_that_does_not_fit_its_model_is_a_finding(site):
    def await_problems(recipe, said):
        site.recipe.write_text(json.dumps(recipe))
        site.gpu.reload()
        wait_for(said, lambda: said in str(site.gpu.plan("org/m")["problems"]), SECONDS)

    await_problems({**RECIPE, "option": []}, 'unknown field "option"')
    await_problems({"command": ["vllm", "serve", "/w", "--uds", "{socket}"]}, "serves /w instead of org/m")
    assert "serves /w instead of org/m" in failed_step(site.gpu.path)["says"]
    await_problems({"command": ["vllm", "serve", "/w", "--served_model_name", "x", "org/m", "--uds={socket}"]}, "[]")


def test_a_recipe_that_is_older_than_the_nodes_is_a_finding(site):
    def await_problems(said):
        site.gpu.reload()
        wait_for(said, lambda: said in str(site.gpu.plan("org/m")["problems"]), SECONDS)

    copy = site.gpu.path.parent / "globus/org-m.json"
    copy.parent.mkdir()
    copy.write_text(json.dumps({**RECIPE, "walltimeSeconds": 600}))
    await_problems("is older than the node's recipe")
    assert str(copy) in failed_step(site.gpu.path)["says"]
    # The endpoint's owner may change it after that.
    site.recipe.write_text(json.dumps({**RECIPE, "walltimeSeconds": 900}))
    await_problems("[]")


def test_a_reload_during_a_listing_reads_the_recipe_again(site):
    # A pipe holds the listing that reads it.
    os.mkfifo(site.home / "pipe")
    (site.home / "pipe").replace(site.recipe)
    site.gpu.reload()
    with site.recipe.open("w") as pipe:
        site.recipe.unlink()
        site.recipe.write_text(json.dumps({**RECIPE, "option": []}))
        site.gpu.reload()
        json.dump(RECIPE, pipe)
    wait_for("the finding", lambda: 'unknown field "option"' in str(site.gpu.plan("org/m")["problems"]), SECONDS)


def test_doctor_submits_through_the_endpoint_and_quotes_its_refusal(site):
    site.globus.fault(match={"route": "submit"}, status=422, body={"reason": "'user_runtime' is undefined"}, times=9)
    result = run("doctor", "--config", site.gpu.path, "--submit", "--json")
    finding = str(json.loads(result.stdout)["findings"][-1])
    assert "/submit answered 422: 'user_runtime' is undefined" in finding and "userRuntime" in finding


def test_check_says_whether_compute_nodes_reach_the_node(site):
    steps = check(site.gpu.path)
    assert [step["step"] for step in steps] == ["token", "endpoint", "functions", "scheduler", "job"]
    assert "can use both styles" in steps[-1]["says"]
    closed = {**MODEL, "backend": {**MODEL["backend"], "nodeAddress": f"127.0.0.1:{free_port()}"}}
    site.gpu.path.write_text(json.dumps({**site.gpu.settings, "models": [closed]}))
    assert "--style task" in failed_step(site.gpu.path)["advice"]


def test_the_configuration_takes_no_command_and_needs_a_client(tmp_path):
    with Sites(tmp_path, []) as sites:
        for model, said in [(MODEL, "globusCompute: is missing"),
                            ({**MODEL, "backend": {**MODEL["backend"], "command": ["vllm", "{port}"]}}, "command"),
                            ({**MODEL, "backend": {**MODEL["backend"], "style": "jobs"}}, '"first", "job"')]:
            sites.gpu.path.write_text(json.dumps({**sites.gpu.settings, "models": [model]}))
            result = run("check", sites.gpu.path)
            assert result.returncode == 2 and said in result.stderr, result


def test_the_topology_shows_both_styles(tmp_path):
    with Mesh(ROOT / "topology/globus.json5", tmp_path) as mesh:
        entry = mesh.node("nersc")
        for model in ("chat-small", "chat-jobs"):
            wait_for(f"{model} answers", lambda model=model: mesh.chat(entry, model).is_success, SECONDS)
        paths = {model["id"]: model["sites"][0]["path"] for model in mesh.get("/mesh/catalog").json()["models"]}
        assert (paths["chat-small"], paths["chat-jobs"]) == ("globusCloud", "onSite")
