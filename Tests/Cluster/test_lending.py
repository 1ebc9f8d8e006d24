"""Three sites that start servers for each other, and release those that the federation does not need."""

import datetime

import pytest

from testkit.rigs.job_sites import SECONDS, Federation, Traffic, model


def site(label, *, seconds=10, servers=None, **start):
    return [model("m", "--label", label, servers={"max": 1, **(servers or {})},
                  start={"expectedSeconds": seconds, **start})]


@pytest.mark.long
def test_a_rush_at_one_site_starts_a_server_at_another_which_is_released_afterwards(slurm, tmp_path, record_property):
    budget = 0.5
    with Federation(tmp_path, slurm.environment, site("a", servers={"min": 1}), site("b", nodeHoursPerDay=budget),
                    site("c", seconds=300)) as sites:
        sites.a.await_jobs("serving")
        traffic = Traffic(sites.a)
        with traffic.clients(1):
            traffic.await_answer_of("a")
            assert "no server is being added: the requests need" in sites.c.command("route", "m", "--explain").stdout
            with traffic.clients(4):
                [job] = sites.b.await_jobs("serving")
                assert job["forOtherSites"] and job["reason"] == "no site had room for the users of a"
                traffic.await_answer_of("b")
                assert "the users of a need it" in sites.b.command("jobs").stdout
                assert "it has a minimum of 1" in sites.a.command("jobs").stdout
            [job] = sites.b.await_jobs("ended", seconds=4 * SECONDS)
            traffic.await_answer_of("a")
        assert traffic.failures == []
        assert job["detail"] == "the servers at a are enough" and 0 < sites.b.plan()["otherSitesNodeHours"] < budget
        assert len(sites.a.plan()["jobs"]) == 1 and sites.c.plan()["jobs"] == []
        month = f"{datetime.datetime.now(datetime.UTC):%Y-%m}"
        report = sites.b.command("usage", "report", "--month", month).stdout
        assert report.partition("SPENT BY")[2].splitlines()[1].split()[:2] == ["b", "a"], report
        record_property("streams during a rush across sites", traffic.served.total())


def test_of_two_quarter_used_servers_one_goes_but_not_that_of_users_who_may_go_nowhere_else(slurm, tmp_path):
    with Federation(tmp_path, slurm.environment, site("a"), site("b"), []) as sites:
        for node in (sites.a, sites.b):
            assert node.command("pin", "m").returncode == 0
            node.await_jobs("serving")
        bound, free = Traffic(sites.a, "m@a"), Traffic(sites.b)
        with bound.clients(1), free.clients(1):
            bound.await_answer_of("a")
            free.await_answer_of("b")
            for node in (sites.a, sites.b):
                assert node.command("pin", "m", "--off").returncode == 0
            [job] = sites.b.await_jobs("ended", seconds=4 * SECONDS)
            free.await_answer_of("a")
            assert job["detail"] == "the servers at a are enough"
            assert sites.a.await_jobs("serving")[0]["purpose"].startswith("it is promised to b")
        assert bound.failures == free.failures == [] and len(sites.a.plan()["jobs"]) == 1
