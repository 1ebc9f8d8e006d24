"""How many jobs a model has, and who pays for them."""

import datetime
import zoneinfo

import pytest

from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Sites, Traffic, model


@pytest.mark.long
def test_one_server_becomes_three_under_threefold_load_and_one_again(slurm, tmp_path, record_property):
    with Sites(tmp_path, [model(servers={"max": 4})], slurm.environment) as sites:
        traffic = Traffic(sites.entry)
        with traffic.clients(4):
            traffic.await_answer_of(sites.gpu.await_jobs("serving")[0]["id"])
            with traffic.clients(8):
                for job in sites.gpu.await_jobs("serving", 3):
                    traffic.await_answer_of(job["id"])
            wait_for("one job is left", lambda: len(slurm.queue()) == 1, 3 * SECONDS)
            traffic.await_answer_of(*slurm.queue())
        assert traffic.failures == []
        log = sites.gpu.log
        assert log.count("job submitted") == 3 and log.count("job submitted: requests have queued") == 2
        assert log.count("job released: fewer servers have been enough") == 2
        record_property("streams from one server to three and back", traffic.served.total())


def test_jobs_for_other_sites_spend_real_node_hours(slurm, tmp_path):
    # Two nodes for 20 s.
    entry = model(options=["--nodes=2"], start={"nodeHoursPerDay": 40 / 3600, "expectedSeconds": 5})
    with Sites(tmp_path, [entry, model("private", start={"sites": []})], slurm.environment) as sites:
        assert sites.entry.ask(name="private").status_code == 503 and sites.gpu.plan("private")["jobs"] == []
        assert sites.entry.ask().status_code == 200
        [job] = sites.gpu.await_jobs("ended")
        assert job["forOtherSites"] and job["detail"] == "the node-hours per day for other sites are spent"
        assert job["nodes"] == 2 and round(job["nodeHours"] * 3600) == 2 * slurm.used_seconds(job["id"])
        # The last quarter is left for draining, and Slurm's final count of whole seconds may be below the node's.
        assert job["nodeHours"] >= 24 / 3600
        sites.entry.await_state("stopped")
        assert "node-hours per day allowed for other sites are spent" in sites.entry.ask().json()["error"]["message"]
        assert sites.gpu.ask().status_code == 200
        assert not sites.gpu.await_jobs("serving")[0]["forOtherSites"]


def test_a_schedule_follows_its_time_zone_and_a_pin_keeps_one(slurm, tmp_path):
    def office_hours(zone: str) -> dict:
        now = datetime.datetime.now(zoneinfo.ZoneInfo("Pacific/Kiritimati"))
        begin, end = now - datetime.timedelta(hours=1), now + datetime.timedelta(hours=1)
        return {"timeZone": zone, "schedule": [
            {"days": [f"{begin:%a}".lower()], "from": f"{begin:%H:%M}", "to": f"{end:%H:%M}", "min": 2}]}

    models = [model(servers=office_hours("Pacific/Kiritimati")), model("far", servers=office_hours("America/Chicago"))]
    with Sites(tmp_path, models, slurm.environment) as sites:
        assert {job["reason"] for job in sites.gpu.await_jobs("serving", 2)} == {"it has a minimum of 2"}
        assert sites.gpu.plan("far")["jobs"] == []
        assert sites.gpu.command("pin", "far").returncode == 0
        assert sites.gpu.await_jobs("serving", name="far")[0]["reason"] == "it is kept running"
        assert sites.gpu.command("pin", "far", "--off").returncode == 0
        sites.gpu.await_jobs("ended", name="far")


def test_changed_settings_replace_a_job_without_a_gap_and_removal_releases_it(slurm, tmp_path):
    waiting = model("waiting", servers={"min": 1}, options=["--hold"])
    with Sites(tmp_path, [model("m", "--label", "old", servers={"min": 1}), waiting], slurm.environment) as sites:
        with Traffic(sites.entry).clients(2) as traffic:
            traffic.await_answer_of("old")
            sites.gpu.reload(models=[model("m", "--label", "new", servers={"min": 1}), waiting])
            traffic.await_answer_of("new")
            sites.gpu.await_jobs("ended")
        assert traffic.failures == [] and len(slurm.queue()) == 2
        sites.gpu.reload(models=[model("m", "--label", "new", servers={"min": 1})])
        wait_for("the waiting job is gone", lambda: len(slurm.queue()) == 1, SECONDS)
        sites.gpu.kill()
        sites.gpu.path.write_text(sites.gpu.path.read_text().partition(', "models"')[0] + "}")
        sites.gpu.start()
        wait_for("no job is left", lambda: not slurm.queue(), SECONDS)
        assert sites.gpu.log.count("job released: its model was removed") == 2
        wait_for("nothing is listed", lambda: sites.gpu.read("/mesh/jobs")["models"] == [], SECONDS)


def test_one_node_of_a_site_owns_the_jobs(slurm, tmp_path):
    entry = model(servers={"min": 1}, orphanSeconds=10)
    with Sites(tmp_path, [entry], slurm.environment) as sites:
        job = sites.gpu.await_jobs("serving")[0]["id"]
        # Its name would make it the owner of a model that has none.
        second = sites.add("gpu", "a1", models=[entry])
        wait_for("it stands by", lambda: second.plan()["stateReason"] == "its jobs belong to node n1", SECONDS)
        assert second.ask().json()["choices"][0]["message"]["content"].startswith(job)
        assert second.plan()["jobs"] == []
        sites.gpu.kill()
        successor = second.await_jobs("serving")[0]["id"]
        wait_for("only its job is left", lambda: list(slurm.queue()) == [successor], SECONDS)


def test_no_node_of_a_site_goes_around_a_hold(slurm, tmp_path):
    entry = model(servers={"min": 1}, options=["--hold"])
    with Sites(tmp_path, [entry], slurm.environment) as sites:
        job = sites.gpu.await_jobs("held")[0]["id"]
        second = sites.add("gpu", "a1", models=[entry])
        wait_for("it stands by", lambda: second.plan()["stateReason"] == "its jobs belong to node n1", SECONDS)
        slurm.run("scontrol", "release", job)
        assert sites.gpu.await_jobs("serving")[0]["id"] == job
        assert second.plan()["jobs"] == []
