"""Shared jobs on real Slurm and on real OpenPBS."""

import pytest

from testkit.processes import wait_for
from testkit.real.real_models import LLAMA_SERVER, llama_tenants, take_turns
from testkit.rigs.job_sites import SECONDS, Traffic
from testkit.rigs.shared_sites import SharedSites, tenant


def seconds_charged(sites):
    """The node-seconds of each model's servers, and of the jobs."""
    listing = sites.gpu.read("/mesh/jobs")
    return {owner.get("id", "jobs"): sum(job["nodeHours"] for job in owner["jobs"]) * 3600
            for owner in listing["models"] + listing["sharedJobs"]}


def test_models_swap_and_outlast_a_walltime_and_share_its_hours(cluster, tmp_path):
    models = [tenant(tmp_path, name, gpus) for name, gpus in {"a": 0.2, "b": 0.6, "c": 1}.items()]
    with SharedSites(tmp_path, models, cluster.environment, scheduler=cluster.name, options=cluster.gpu_options,
                     gpus=1, walltimeSeconds=60) as sites:
        assert sites.entry.ask(name="c").status_code == 200
        with Traffic(sites.gpu, "a").clients(2) as own, Traffic(sites.gpu, "b").clients(2) as others:
            wait_for("the first job has ended", lambda: sites.shared()["jobs"][0]["state"] == "ended", 2 * SECONDS)
            before = seconds_charged(sites)
            after = wait_for(
                "time passes", lambda: (now := seconds_charged(sites))["jobs"] > before["jobs"] + 15 and now, SECONDS)
        assert own.failures + others.failures == []
        assert len({start["job"] for start in sites.starts("a")}) > 1
        shares = [(after[name] - before[name]) / (after["jobs"] - before["jobs"]) for name in "abc"]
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
