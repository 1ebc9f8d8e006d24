"""A first day with a task for each request. Each test begins with the endpoint as the last one left it."""

import concurrent.futures
import contextlib
import copy
import json
import os
import re
import shlex
import signal
import time

import httpx
import pytest
import yaml
from facility import AGENT, MODEL, SECONDS, SERVER_OPTIONS, Facility, described

from testkit.processes import listening_ports, wait_for
from testkit.rigs.harness import run


@pytest.fixture(scope="module")
def facility():
    with Facility("task") as running:
        yield running


@pytest.fixture
def gpu(facility: Facility):
    """The facility's node, started anew so that no test waits for the pause after another's failure."""
    (facility.folder / "gpu-n1-state/starts.json").unlink(missing_ok=True)
    with facility.node("gpu", **facility.configuration) as node:
        yield node


@pytest.mark.parametrize("scheduler", ["slurm", "pbs"])
def test_the_real_package_accepts_the_templates(facility: Facility, scheduler: str):
    facility.setup(scheduler)
    rendered = facility.home / f"{scheduler}.yaml"
    facility.shell(f"""globus-compute-endpoint render-user-config -t ~/{scheduler}/{MODEL}.yaml.j2 >{rendered}
        {AGENT}/bin/python -c 'from globus_compute_endpoint.endpoint.config.utils import load_config_yaml as load
assert load(open("{rendered}").read()).engine.executor.drain_period == 39600'""")
    provider = yaml.safe_load(rendered.read_text())["engine"]["provider"]
    assert provider["account"] == "0123" and SERVER_OPTIONS in provider["worker_init"]


def test_no_job_without_a_request(facility: Facility, gpu, record_property):
    def reports() -> int:
        return sum(task["status"] == "success" for task in list(facility.cloud.tasks.values()))

    time.sleep(60 * float(os.environ.get("MESHNODE_IDLE_MINUTES", "0")))
    wait_for("three status tasks", lambda: reports() >= 3, SECONDS)
    assert facility.variant()["state"] == "stopped"
    assert facility.submissions() == 0
    record_property(f"jobs submitted for {reports()} status tasks", facility.submissions())


def test_a_job_that_sbatch_refuses(facility: Facility, gpu, record_property):
    words = "Required partition not available"
    facility.slurm.run("scontrol", "update", "PartitionName=gpu", "State=INACTIVE")
    facility.await_state("stopped")
    wait_for("a start", lambda: facility.chat().is_error and facility.variant()["state"] != "stopped", SECONDS)
    assert words in json.dumps(facility.await_state("failed"))
    facility.slurm.run("scontrol", "update", "PartitionName=gpu", "State=UP")
    for _ in range(5):
        answer = facility.chat()
        assert answer.status_code == 503 and "Retry-After" in answer.headers and words in answer.text
    assert facility.submissions() == 0
    assert f"model={MODEL} endpoint={facility.cloud.id_of(MODEL)} request=" in gpu.log
    record_property("sbatch refuses", described(answer))


def test_a_queued_job_stays_wanted(facility: Facility, gpu, record_property):
    with facility.full_cluster(minutes=120):
        facility.await_state("stopped")
        answer = facility.chat()
        assert answer.status_code == 503 and "Retry-After" in answer.headers
        record_property("the first request, job queued", described(answer))
        wait_for("the scheduler's estimate", lambda: (facility.variant().get("etaSeconds") or 0) > 3600, SECONDS)
        record_property("a later one", described(facility.chat()))
    facility.await_state("running")
    wait_for("the walltime",
             lambda: re.search(r'"walltimeRemainingSeconds":4\d{4}', facility.get("load").text), SECONDS)
    assert facility.chat().status_code == 200
    assert facility.submissions() == 1


def test_a_job_takes_what_it_needs_and_gets_no_secret(facility: Facility):
    [job] = facility.jobs()
    assert "OverSubscribe=OK" in (shown := facility.slurm.run("scontrol", "show", "job", job)) and "gpu=2" not in shown
    assert facility.secret_holders(job) == []
    server = int((facility.home / "server.pid").read_text())
    assert not listening_ports(server)
    assert (facility.home / "arguments").read_text().splitlines()[-5:] == shlex.split(SERVER_OPTIONS)


def test_streams_through_a_node_without_the_model(facility: Facility, gpu, record_property):
    facility.warm()
    began = time.monotonic()
    with httpx.stream(**facility.request(stream=True)) as answer:
        events = [(time.monotonic() - began, line) for line in answer.iter_lines() if line.startswith("data:")]
    assert answer.headers["X-Mesh-Site"] == "gpu" and "X-Mesh-Stream" not in answer.headers
    assert len(events) > 8 and events[-1][1] == "data: [DONE]"
    record_property("a stream's first event, last event", f"{events[0][0]:.2f} s, {events[-1][0]:.2f} s")
    # More requests than workers: they wait behind one another, and that is no dead endpoint.
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        answers = list(pool.map(lambda _: facility.chat(stream=True, max_tokens=20), range(16)))
    assert [one.text.endswith("data: [DONE]\n\n") for one in answers] == [True] * 16

    result = run("globus", "check", "--config", gpu.path, "--json", seconds=SECONDS)
    steps = {step["step"]: step["says"] for step in json.loads(result.stdout)["steps"]}
    assert result.returncode == 0, steps
    assert "Globus Groups" in steps["scope"] and "streamed to this node" in steps["inference"]
    assert "minutes of walltime left" in steps["status"] and "can use both styles" in steps["task"]


@pytest.mark.parametrize("has_subscription, state", [(True, "running"), (False, "stopped")])
def test_without_a_login_node(facility: Facility, has_subscription: bool, state: str):
    """The console shows the job. Without it, the first request of the site's own user finds the job."""
    configuration = copy.deepcopy(facility.configuration)
    del configuration["models"][0]["backend"]["status"], configuration["models"][0]["start"]
    facility.cloud.has_subscription = has_subscription
    with facility.node("gpu", **configuration):
        facility.await_state(state)
        assert facility.chat("hub" if has_subscription else "gpu").status_code == 200


@pytest.mark.parametrize("site, has_other, stream", [
    ("gpu", True, False), ("gpu", True, True), ("gpu", False, True), ("hub", False, False)])
def test_an_agent_that_hangs(facility: Facility, gpu, record_property, site: str, has_other: bool, stream: bool):
    """Globus still reports it as online."""
    facility.warm()
    with contextlib.ExitStack() as stack:
        if has_other:
            model = {"id": MODEL, "backend": {"kind": "openai", "url": facility.other_server}}
            stack.enter_context(facility.node("alt", models=[model]))
            facility.await_state("running", "alt")
            # Another prompt: the same one would return to the site that has it cached, and never meet the agent.
            other = [{"role": "user", "content": "Are you there?"}]
            wait_for("gpu knows alt", lambda: facility.chat("gpu", {"Mesh-Site": "alt"}, messages=other).is_success,
                     SECONDS)
        facility.signal_agent(signal.SIGSTOP)
        stack.callback(facility.signal_agent, signal.SIGCONT)
        answer = facility.chat(site, stream=stream)
        if has_other:
            assert (answer.status_code, answer.headers.get("X-Mesh-Site")) == (200, "alt")
        else:
            assert answer.status_code == 503 and "Retry-After" in answer.headers
        wait_for("the model is not offered", lambda: facility.variant()["state"] != "running", SECONDS)
    record_property(f"dead endpoint, asked at {site}, {'streamed' if stream else 'plain'}", described(answer))
    facility.await_state("running")


def test_a_server_that_dies_ends_its_stream_and_its_job(facility: Facility, gpu):
    facility.warm()
    with httpx.stream(**facility.request(stream=True, max_tokens=2000, ignore_eos=True)) as answer:
        lines = answer.iter_lines()
        next(lines)
        os.kill(int((facility.home / "server.pid").read_text()), signal.SIGKILL)
        rest = "".join(lines)
    assert "mesh_stream_interrupted" in rest and "[DONE]" not in rest and "client went away" not in rest
    wait_for("the job has ended", lambda: not facility.jobs(), SECONDS)


def test_an_agent_that_is_killed_and_started_again(facility: Facility, gpu, record_property):
    facility.signal_agent(signal.SIGKILL)
    facility.await_state("stopped")
    answer = facility.chat()
    assert answer.status_code == 503 and "Retry-After" in answer.headers
    record_property("killed agent", described(answer))
    facility.restart_killed_agent()
    facility.warm()
