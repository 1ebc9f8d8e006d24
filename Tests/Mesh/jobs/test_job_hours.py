"""Shared jobs that a person ends. Slurm is a stand-in; Tests/Cluster has the real one."""

import subprocess

import pytest

from testkit.processes import wait_for
from testkit.rigs.facility import Facility
from testkit.rigs.job_sites import SECONDS
from testkit.rigs.shared_sites import tenant


@pytest.mark.parametrize("at_scheduler", [False, True])
def test_a_cancelled_shared_job_is_replaced_only_for_a_request(tmp_path, at_scheduler):
    with Facility(tmp_path, [tenant(tmp_path, "first"), tenant(tmp_path, "second")]) as sites:
        sites.answer("first")
        sites.answer("second")
        if at_scheduler:
            subprocess.run([sites.slurm / "scancel", "1"], check=True)
        else:
            assert sites.gpu.command("jobs", "cancel", "1").returncode == 0

        def is_at_rest():
            plans = sites.gpu.read("/mesh/jobs")
            return all(plan["wanted"] == 0 for plan in plans["models"] + plans["sharedJobs"])

        wait_for("nothing is wanted", is_at_rest, SECONDS)
        sites.await_states("CANCELLED")
        assert sites.answer("second") == "second Hello."
        assert sites.states() == ["CANCELLED", "RUNNING"]


def test_stop_frees_the_gpus_of_one_model_in_a_shared_job(tmp_path):
    with Facility(tmp_path, [tenant(tmp_path, "first"), tenant(tmp_path, "second")]) as sites:
        sites.answer("first")
        sites.answer("second")
        assert sites.gpu.command("stop", "first").returncode == 0
        sites.gpu.await_jobs("ended", name="first")
        assert len(sites.gpu.jobs("serving", name="second")) == 1
        assert "no model first of its own" in sites.entry.command("stop", "first").stderr
        assert sites.answer("first") == "first Hello."
