"""The jobs that Parsl submits for tasks: how one follows another, and what happens when they fail."""

import concurrent.futures
import json

import pytest
from facility import MODEL, SECONDS, Facility, described

from testkit.processes import wait_for
from testkit.rigs.job_sites import Traffic

#: A job takes tasks for 60 s, and asks for its successor after 15 s.
SHORT_JOBS = {"drain_period: 39600": "drain_period: 60", "+ 37800": "+ 15"}


@pytest.fixture(scope="module")
def facility():
    with Facility("task", SHORT_JOBS) as running:
        yield running


@pytest.fixture
def gpu(facility: Facility):
    with facility.node("gpu", **facility.configuration) as node:
        yield node


def await_reports(facility: Facility, count: int) -> None:
    def reports() -> int:
        return sum("freeNodes" in task.get("result", "") for task in list(facility.cloud.tasks.values()))

    before = reports()
    wait_for("reports of the status function", lambda: reports() >= before + count, SECONDS)


def test_another_users_job_is_not_the_models(facility: Facility, gpu):
    job = facility.slurm.submit(f"--job-name=parsl.{MODEL}-HighThroughputExecutor.block-0.1", "--time=60")
    wait_for("it runs", lambda: facility.slurm.queue()[job] == "RUNNING", SECONDS)
    await_reports(facility, 3)
    assert facility.variant()["state"] == "stopped"
    facility.slurm.run("scancel", job)


def test_a_waiting_request_is_kept_while_its_job_loads(facility: Facility, gpu):
    (facility.home / "load-seconds").write_text("25")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        with facility.full_cluster(minutes=2):
            facility.await_state("stopped")
            wait_for("the scheduler's estimate",
                     lambda: facility.chat().is_error and facility.variant().get("etaSeconds"), SECONDS)
            early = pool.submit(facility.chat, headers={"Mesh-Deadline": "300"})
            await_reports(facility, 1)
        wait_for("its job loads", lambda: "its job runs" in json.dumps(facility.variant()), SECONDS)
        late = facility.chat(headers={"Mesh-Deadline": "300"}, stream=True)
        assert early.result().status_code == 200, early.result().text
        assert late.text.endswith("data: [DONE]\n\n") and "error" not in late.text
    (facility.home / "load-seconds").write_text("3")


def test_the_next_job_overlaps_the_last(facility: Facility, gpu, record_property):
    # An earlier test's job may be too close to its end.
    wait_for("earlier jobs have ended", lambda: not facility.jobs(), SECONDS)
    facility.warm()
    first = min(facility.jobs(), key=int)
    with Traffic(facility.hub, MODEL).clients(1) as traffic:
        wait_for("the first job has ended", lambda: first not in facility.jobs() or traffic.failures, SECONDS)
        assert traffic.failures == []
        traffic.await_answer_of(min(facility.jobs(), key=int))
    assert traffic.failures == [] and len(traffic.served) >= 2
    assert f"the endpoint is asked for the next; model={MODEL} job={first}" in gpu.log
    record_property("tasks: streams over a change of jobs, of which none failed", traffic.served.total())


def test_a_server_that_crashes_after_a_good_job_is_reported_and_not_resubmitted(facility, gpu, record_property):
    (facility.home / "crash").touch()
    wait_for("the good jobs have ended", lambda: not facility.jobs(), SECONDS)
    facility.await_state("stopped")
    before = facility.submissions()
    wait_for("a start", lambda: facility.chat().is_error and facility.variant()["state"] != "stopped", SECONDS)
    assert "CUDA out of memory" in json.dumps(facility.await_state("failed"))
    answer = facility.chat()
    assert answer.status_code == 503 and "CUDA out of memory" in answer.text and "CUDA out of memory" in gpu.log
    record_property("vLLM crashes", described(answer))
    # Parsl submits jobs for as long as a task waits.
    wait_for("no task waits", lambda: all("result" in task or "exception" in task
                                          for task in list(facility.cloud.tasks.values())), SECONDS)
    wait_for("the job has ended", lambda: not facility.jobs(), SECONDS)
    facility.await_state("stopped")
    assert facility.submissions() == before + 1
