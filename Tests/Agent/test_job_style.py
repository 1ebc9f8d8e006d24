"""Globus only starts and stops jobs. Each test begins with the node and the endpoint as the last one left them."""

import hashlib
import json
import shlex
import signal

import pytest
from facility import MODEL, SECONDS, SERVER_OPTIONS, Facility

from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.job_sites import Node, Traffic


@pytest.fixture(scope="module")
def facility():
    with Facility("job") as running:
        yield running


@pytest.fixture(scope="module")
def gpu(facility: Facility):
    facility.configuration["models"][0]["start"]["expectedSeconds"] = 15
    facility.configuration["models"][0]["capabilities"] = ["chat", "transcription"]
    with facility.node("gpu", **facility.configuration) as node:
        yield node


def change_recipe(facility: Facility, **changes: object) -> None:
    path = facility.home / f".meshnode/models/{MODEL}.json"
    path.write_text(json.dumps({**json.loads(path.read_text()), **changes}))


def serving_job(gpu: Node) -> str:
    return gpu.await_jobs("serving", name=MODEL, seconds=SECONDS)[0]["id"]


def replace_job(gpu: Node) -> None:
    assert gpu.command("jobs", "cancel", serving_job(gpu)).returncode == 0


def test_check_runs_a_job_that_loads_no_model(facility: Facility, gpu: Node):
    wait_for("the first listing", lambda: any("result" in task for task in facility.cloud.tasks.values()), SECONDS)
    result = run("globus", "check", "--config", gpu.path, "--json", seconds=SECONDS)
    steps = {step["step"]: step["says"] for step in json.loads(result.stdout)["steps"]}
    assert result.returncode == 0, steps
    assert "would take this one" in steps["scheduler"] and "can use both styles" in steps["job"]
    assert not facility.jobs() and not (facility.home / "arguments").exists()


def test_a_request_starts_a_job_and_passes_no_cloud(facility: Facility, gpu: Node):
    assert facility.await_state("stopped")["path"] == "onSite"
    answer = facility.chat(messages=[{"role": "user", "content": "A confidential question."}])
    assert answer.status_code == 200, answer.text
    [job] = facility.jobs()
    assert answer.json()["choices"][0]["message"]["content"] == f"{job} A confidential question."
    audio = bytes(range(256)) * 4000
    heard = facility.hub.client.post("/v1/audio/transcriptions", data={"model": MODEL}, files={"file": audio})
    assert heard.json()["text"] == hashlib.sha256(audio).hexdigest()
    assert all('"action":' in arguments and "confidential" not in arguments for arguments in facility.cloud.arguments)
    assert facility.secret_holders(job) == []
    assert "\n".join(shlex.split(SERVER_OPTIONS)) + "\n" in (facility.home / "arguments").read_text()
    assert job in gpu.command("jobs").stdout and f"loading {MODEL}" in gpu.command("jobs", "log", job).stdout
    assert gpu.command("pin", MODEL).returncode == 0


@pytest.mark.parametrize("fault", ["twice", "lost"])
def test_a_submission_that_runs_twice_or_loses_its_result_makes_one_job(facility: Facility, gpu: Node, fault: str):
    before, old = facility.submissions(), serving_job(gpu)
    facility.cloud.next_submission = fault
    replace_job(gpu)
    wait_for("another job serves", lambda: serving_job(gpu) != old and old not in facility.jobs(), SECONDS)
    assert facility.cloud.next_submission is None
    assert facility.submissions() == before + 1 and "job failed" not in gpu.log


def test_walltimes_pass_although_the_endpoint_and_the_node_are_killed(facility: Facility, gpu: Node, record_property):
    old = serving_job(gpu)
    # Another setup makes the node replace the job.
    change_recipe(facility, walltimeSeconds=120, setup=f"source {facility.home}/environment/bin/activate # short")
    (facility.home / "load-seconds").write_text("15")
    with Traffic(facility.hub, MODEL).clients(3) as traffic:
        gpu.await_jobs("loading", name=MODEL)
        facility.signal_agent(signal.SIGKILL)
        facility.restart_killed_agent()
        wait_for("a job has reached its walltime", lambda: len(traffic.served) > 2 or traffic.failures, 2 * SECONDS)
    assert traffic.failures == []
    assert f"job {old} has outdated settings" in gpu.log and "nears its end" in gpu.log
    record_property("jobs: streams over two changes of jobs, of which none failed", traffic.served.total())
    change_recipe(facility, walltimeSeconds=3600, setup=f"source {facility.home}/environment/bin/activate")
    (facility.home / "load-seconds").write_text("0")
    wait_for("a long job serves alone", lambda: [job["secondsLeft"] > 600 for job in gpu.jobs("serving", name=MODEL)]
             == [True] and len(facility.jobs()) == 1, SECONDS)
    jobs, before = facility.jobs(), facility.submissions()
    gpu.kill()
    gpu.start()
    assert [serving_job(gpu)] == jobs and facility.submissions() == before


def test_servers_answer_while_globus_is_down(facility: Facility, gpu: Node):
    job = serving_job(gpu)
    facility.warm()
    facility.cloud.is_off = True
    with Traffic(facility.hub, MODEL).clients(2) as traffic:
        wait_for("status says so", lambda: "new starts wait" in facility.hub.command("status").stdout, SECONDS)
        traffic.await_answer_of(job)
    assert traffic.failures == []
    assert "calls to Globus Compute fail repeatedly: POST /v" in gpu.log
    gpu.kill()
    gpu.start()
    facility.warm()
    replace_job(gpu)
    wait_for("the job ends without Globus", lambda: not facility.jobs(), SECONDS)
    facility.cloud.is_off = False
    wait_for("the start that has waited", lambda: serving_job(gpu) != job, SECONDS)
    assert len(facility.jobs()) == 1


def test_a_submission_that_runs_late_makes_no_job(facility: Facility, gpu: Node):
    before = facility.submissions()
    facility.cloud.next_submission = "held"
    replace_job(gpu)
    wait_for("the node gives it up", lambda: "could not be submitted: no result" in gpu.log, SECONDS)
    [(task, publish)] = facility.cloud.held
    publish()
    assert "too late" in wait_for("its result", lambda: facility.cloud.tasks[task].get("result"), SECONDS)
    assert gpu.command("pin", MODEL).returncode == 0
    serving_job(gpu)
    assert facility.submissions() == before + 1


def test_removing_the_model_leaves_no_job(facility: Facility, gpu: Node):
    gpu.reload(models=[])
    wait_for("no job is left", lambda: not facility.jobs(), SECONDS)
