"""Steady streams from another site, while Slurm ends one job after another."""

import pytest

from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Sites, Traffic, model

pytestmark = pytest.mark.long

WALLTIMES = 10


def test_no_request_fails_at_ten_walltimes(slurm, tmp_path, record_property):
    entry = model("m", "--load-seconds", "8", walltimeSeconds=60, start={"idleSeconds": 15})
    with Sites(tmp_path, [entry], slurm.environment) as sites:
        traffic = Traffic(sites.entry)
        most = 0

        def has_passed() -> bool:
            nonlocal most
            most = max(most, len(slurm.queue("pending,running")))
            return len(traffic.served) > WALLTIMES or bool(traffic.failures)

        with traffic.clients(3):
            wait_for("ten successions", has_passed, WALLTIMES * SECONDS)
        assert traffic.failures == []
        # One server, and its successor.
        assert most == 2
        wait_for("no job is left", lambda: not slurm.queue(), 2 * SECONDS)
        log = sites.gpu.log
        assert log.count("job released: its successor answers") >= WALLTIMES
        assert log.count("nears its end") >= WALLTIMES and "job released: no request for 15 s" in log
        assert "job failed" not in log and "reached its walltime" not in log
        record_property(f"streams over {WALLTIMES} walltimes, of which none failed", traffic.served.total())
