"""Shared jobs on real Slurm and on real OpenPBS."""

import pytest

from testkit.processes import wait_for
from testkit.real.real_models import LLAMA_SERVER, llama_tenants, take_turns
from testkit.rigs.job_sites import SECONDS, Traffic
from testkit.rigs.shared_sites import SharedSites, tenant

MEASURED_SECONDS = 15


def read_jobs(sites):
    """The servers of each model, and the shared jobs."""
    listing = sites.gpu.read("/mesh/jobs")
    return {owner.get("id", "jobs"): owner["jobs"] for owner in listing["models"] + listing["sharedJobs"]}


def states(listing):
    return {owner: [job["state"] for job in jobs] for owner, jobs in listing.items()}


def is_settled(listing):
    """Whether a and b serve in the only job."""
    current = {owner: [state for state in found if state != "ended"] for owner, found in states(listing).items()}
    return all(current[owner] == ["serving"] for owner in ("a", "b", "jobs"))


def node_seconds(jobs):
    return sum(job["nodeHours"] for job in jobs) * 3600


def measure_charges(sites):
    """The node-seconds of each model, and of the jobs, between handovers. In a handover, a job runs without servers."""
    before = read_jobs(sites)
    charged = dict.fromkeys(before, 0)

    def add_interval():
        nonlocal before
        after = read_jobs(sites)
        if is_settled(before) and states(after) == states(before):
            for owner in charged:
                charged[owner] += node_seconds(after[owner]) - node_seconds(before[owner])
        before = after
        return charged["jobs"] > MEASURED_SECONDS

    wait_for("a and b share one job", add_interval, SECONDS)
    return charged


def test_models_swap_and_outlast_a_walltime_and_share_its_hours(cluster, tmp_path):
    models = [tenant(tmp_path, name, gpus) for name, gpus in {"a": 0.2, "b": 0.6, "c": 1}.items()]
    with SharedSites(tmp_path, models, cluster.environment, scheduler=cluster.name, options=cluster.gpu_options,
                     gpus=1, walltimeSeconds=60) as sites:
        assert sites.entry.ask(name="c").status_code == 200
        with Traffic(sites.gpu, "a").clients(2) as own, Traffic(sites.gpu, "b").clients(2) as others:
            wait_for("the first job has ended", lambda: sites.shared()["jobs"][0]["state"] == "ended", 2 * SECONDS)
            charged = measure_charges(sites)
        assert own.failures + others.failures == []
        assert len({start["job"] for start in sites.starts("a")}) > 1
        shares = [charged[name] / charged["jobs"] for name in "abc"]
        assert shares == pytest.approx([0.25, 0.75, 0], abs=0.1)
        first = sites.shared()["jobs"][0]
        assert first["nodeHours"] * 3600 == pytest.approx(cluster.used_seconds(first["id"]), rel=0.02)


@pytest.mark.long
@pytest.mark.skipif(not LLAMA_SERVER.exists(), reason="scripts/check-vllm --prepare --all installs llama.cpp")
def test_six_real_models_take_turns_over_a_walltime(cluster, tmp_path, record_property):
    with SharedSites(tmp_path, llama_tenants(tmp_path), cluster.environment, scheduler=cluster.name,
                     options=cluster.gpu_options, walltimeSeconds=120) as sites:
        answers, failures = take_turns(sites, until=lambda: sites.shared()["jobs"][0]["state"] == "ended")
        record_property("six models: answers and loads", f"{answers}, {len(sites.starts())}")
        assert failures == [] and len({start["job"] for start in sites.starts()}) > 1
