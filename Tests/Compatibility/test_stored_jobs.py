"""What a release left in `jobs.json` and `starts.json` still holds: its jobs, starts, pins, budgets and estimates.

The jobs run the scripts that the release submitted. `write_jobs.py` has the models. The tests ask the node and the
cluster, and read neither file, so they hold when the files get another format.
"""

import datetime
from collections.abc import Iterator

import httpx
import pytest
from heritage import question
from releases import LAST_RELEASE, since
from stored_state import DOWN_SECONDS, SECONDS, Restored, joined, one, restored

from testkit.processes import wait_for

#: The stand-in for PBS gives every job this many nodes.
JOB_NODES = 2


@pytest.fixture(scope="module", params=since("f4750146"))
def node(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Restored]:
    with restored(request.param, tmp_path_factory.mktemp(request.param)) as running:
        running.expect_until(running.made["madeAt"] + 600)
        running.await_ready()
        yield running


@pytest.fixture(scope="module")
def guest(node: Restored, tmp_path_factory: pytest.TempPathFactory) -> Iterator[httpx.Client]:
    """A client of another site, which has just joined."""
    with joined(node, "site-e", tmp_path_factory.mktemp("guest") / "node") as client:
        yield client


def plan(node: Restored, model: str) -> dict:
    return one(node.read("/mesh/jobs")["models"], id=model)


def shared_jobs(node: Restored) -> list[dict]:
    return one(node.read("/mesh/jobs")["sharedJobs"], name="gpus")["jobs"]


def stored_job(node: Restored, model: str) -> dict:
    [job] = node.made["plans"][model]["jobs"]
    return job


def await_same_job(node: Restored, model: str) -> dict:
    """Waits until the model's only job is the stored one, in the same state."""
    stored = stored_job(node, model)
    names = ("id", "name", "state", "submitted", "hosts", "nodes", "forOtherSites")
    job = wait_for(f"{model} has its job",
                   lambda: one(plan(node, model)["jobs"], **{name: stored[name] for name in names}), SECONDS)
    assert len(plan(node, model)["jobs"]) == 1
    return job


def chat(node: Restored, model: str) -> httpx.Response:
    return node.post("/v1/chat/completions", "carol", question(model))


def test_a_running_job_is_adopted(node: Restored):
    assert await_same_job(node, "pinned-job")["state"] == "serving"
    node.await_state("pinned-job", "running")
    answer = chat(node, "pinned-job")
    assert answer.status_code == 200, answer.text


def test_a_running_job_for_other_sites_is_adopted(node: Restored, guest: httpx.Client):
    """A request of the site's own user would make it the site's own job."""
    assert await_same_job(node, "guest-job")["state"] == "serving"
    wait_for("the guest sees it run", lambda: guest.get("/v1/models/guest-job").json()["state"] == "running", SECONDS)
    answer = guest.post("/v1/chat/completions", json=question("guest-job"))
    assert answer.status_code == 200, answer.text


@pytest.mark.parametrize("node", since("28bc51b4"), indirect=True)
def test_a_shared_job_is_adopted(node: Restored):
    stored = {name: node.made["sharedJob"][name] for name in ("id", "name", "submitted", "hosts")}
    wait_for("the job is listed", lambda: one(shared_jobs(node), **stored), SECONDS)
    assert len(shared_jobs(node)) == 1
    assert node.offer("pinned-tenant")["kept"] is True


@pytest.mark.parametrize("node", [LAST_RELEASE], indirect=True)
def test_a_shared_job_takes_another_model(node: Restored):
    """Its script runs anew, so it has lost its server. In `test_jobs.py`, a server outlasts the upgrade."""
    for model in ("unused-tenant", "pinned-tenant"):
        wait_for(f"{model} answers", lambda model=model: chat(node, model).raise_for_status(), SECONDS)
    [job] = shared_jobs(node)
    assert (job["id"], job["state"]) == (node.made["sharedJob"]["id"], node.made["sharedJob"]["state"])


def test_a_queued_job_is_awaited(node: Restored):
    assert await_same_job(node, "queued-job")["state"] == "queued"
    node.await_state("queued-job", "queued")


def test_a_server_that_was_attached_by_hand(node: Restored):
    node.await_state("by-hand", "running")
    answer = chat(node, "by-hand")
    assert answer.status_code == 200, answer.text


@pytest.mark.parametrize("model, is_kept", [("pinned-job", True), ("unpinned-job", False), ("unpinned-start", False)])
def test_pin(node: Restored, model: str, is_kept: bool):
    """Each pin says the opposite of the model's `keep`. `test_stored_data.py` has a pinned start."""
    wait_for("the model is offered", lambda: node.offer(model)["state"] in ("running", "stopped"), SECONDS)
    assert node.offer(model)["kept"] is is_kept


def test_node_hours_of_an_ended_job(node: Restored):
    assert await_same_job(node, "ended-job")["nodeHours"] == stored_job(node, "ended-job")["nodeHours"] > 0
    assert plan(node, "ended-job")["otherSitesNodeHours"] == node.made["plans"]["ended-job"]["otherSitesNodeHours"] > 0


def test_node_hours_of_a_running_job(node: Restored):
    """They go on from the stored count, and none is counted twice."""
    stored = stored_job(node, "guest-job")
    wait_for("they grow", lambda: await_same_job(node, "guest-job")["nodeHours"] > stored["nodeHours"], SECONDS)
    found = plan(node, "guest-job")
    submitted_at = datetime.datetime.fromisoformat(stored["submitted"].replace("Z", "+00:00")).timestamp()
    seconds_since_submission = node.clock_seconds() - submitted_at
    # The count is ahead by as much as a listing takes. One that began again would be ahead by all that was stored.
    excess = found["jobs"][0]["nodeHours"] - JOB_NODES * seconds_since_submission / 3600
    assert excess < stored["nodeHours"] / 2
    assert found["otherSitesNodeHours"] == pytest.approx(found["jobs"][0]["nodeHours"], abs=1e-4)


def test_measured_start_time_of_a_job(node: Restored):
    """Without the measurement, the configured 600 s would count."""
    start = wait_for("a start is offered", lambda: node.read("/v1/models/ended-job")["start"], SECONDS)
    assert start["eta_seconds"] == node.made["measuredStartSeconds"] < 600


def test_a_start_in_progress(node: Restored):
    """It was expected to take an hour, of which some has passed while the node was down."""
    node.await_state("pending-start", "starting")
    assert 0 < node.offer("pending-start")["etaSeconds"] <= 3600 - DOWN_SECONDS


def test_walltime_of_a_started_model(node: Restored):
    """Only the stored time of the start tells how much of the two hours is left."""
    node.await_state("finished-start", "running")
    model = one(one(node.read("/mesh/topology")["sites"], site="site-a")["models"], id="finished-start")
    assert 0 < model["walltimeRemainingSeconds"] < 7200


def test_a_start_whose_job_may_still_be_waiting(node: Restored):
    node.await_state("abandoned-start", "stopped")
    assert "may still be waiting" in chat(node, "abandoned-start").text


def test_budget_of_starts_for_other_sites(node: Restored, guest: httpx.Client):
    """One start has taken three of the day's four node-hours."""
    wait_for("the guest knows the model",
             lambda: guest.get("/v1/models/guest-start").json()["state"] == "stopped", SECONDS)
    answer = guest.post("/v1/chat/completions", json=question("guest-start"))
    assert "node-hours per day allowed for other sites are spent" in answer.text


def test_nothing_is_submitted_cancelled_or_started_again(node: Restored):
    """Two other models are pinned. Once the node has acted for them, it has also decided about all the rest."""
    for model in ("pinned-job", "guest-job", "queued-job"):
        await_same_job(node, model)
    assert chat(node, "pending-start").json()["error"]["code"] == "model_not_running"
    for model in ("unused-job", "unused-start"):
        node.run("pin", model, "--node", node.client.base_url, token="heritage-token-of-olga")
    wait_for("the new job is known", lambda: plan(node, "unused-job")["jobs"][0]["hosts"], SECONDS)
    wait_for("the new start has run", lambda: "start-server unused-start" in node.cluster.actions(), SECONDS)
    assert [action for action in node.cluster.actions() if "unused-" not in action] == []
