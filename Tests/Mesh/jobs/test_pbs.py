"""Jobs of PBS, at a stand-in for its commands."""

import json
import os

import pytest

from testkit.processes import wait_for, wait_until_gone
from testkit.rigs.job_sites import SECONDS, Sites, model
from testkit.stand_ins.pbs import pbs_commands


@pytest.fixture
def pbs(tmp_path):
    with pbs_commands(tmp_path) as folder:
        yield folder


def open_sites(folder, pbs, **settings):
    entry = model(scheduler="pbs", options=["-A", "ai4s", "-l", "select=2"], walltimeSeconds=5400, **settings)
    # The login node's zone must not shift the times.
    return Sites(folder, [entry], {"PATH": f"{pbs}:{os.environ['PATH']}", "TZ": "America/Chicago"})


def test_a_request_starts_a_job_that_is_released_when_idle(tmp_path, pbs):
    with open_sites(tmp_path, pbs, start={"idleSeconds": 5}) as sites:
        assert sites.entry.ask().status_code == 200
        [job] = sites.gpu.await_jobs("serving")
        assert (job["id"], job["hosts"], job["nodes"]) == ("1.pbs01", "x1,x2", 2) and 5300 < job["secondsLeft"] <= 5400
        submitted = json.loads((pbs / "1.json").read_text())
        assert submitted["options"][-8:] == [
            "-A", "ai4s", "-l", "select=2", "-N", job["name"], "-l", "walltime=01:30:00"]
        assert "loading m" in sites.gpu.command("jobs", "log", "1").stdout
        assert sites.gpu.await_jobs("ended")[0]["detail"] == "no request for 5 s"
        wait_until_gone([submitted["pid"]], SECONDS)
        assert sites.entry.await_state("stopped")["stateReason"] == "released: no request for 5 s"
        wait_for("its node-hours are on the accounts",
                 lambda: sites.gpu.read("/mesh/usage?by=model&scope=served")["rows"][0]["nodeHours"], SECONDS)


def test_a_queued_job_has_its_estimate_and_outlasts_a_server_that_is_down(tmp_path, pbs):
    (pbs / "full").touch()
    with open_sites(tmp_path, pbs) as sites:
        error = sites.entry.ask().json()["error"]
        assert "is expected in 7" in error["message"] and "Insufficient amount of resource: ngpus" in error["message"]
        (pbs / "down").touch()
        assert "cannot connect to server" in wait_for("it fails", lambda: sites.gpu.plan()["schedulerError"], SECONDS)
        # The job cannot attach meanwhile, so users are better off at another site.
        sites.entry.await_state("offline")
        (pbs / "down").unlink()
        sites.entry.await_state("queued")
        sites.gpu.reload(models=[])
        wait_for("the job is deleted", lambda: not list(pbs.glob("*.json")), SECONDS)
        assert len(list(pbs.glob("*.sh"))) == 1
