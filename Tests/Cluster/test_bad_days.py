"""What a scheduler does on a bad day, under streams from another site. They run on real Slurm and on real OpenPBS."""

import json
import pathlib
import signal
import subprocess

import pytest

from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM, ROOT, run
from testkit.rigs.job_sites import OPERATOR, SECONDS, Sites, Traffic, model
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation

KEPT = {"min": 1}
RELEASES_WITH_JOBS = [
    fields.parent.name for fields in sorted(ROOT.glob("Tests/Compatibility/*/configuration.txt"))
    if 'kind: "job"' in fields.read_text()]


def entry_for(cluster, *arguments, options=(), **settings):
    return model("m", *arguments, scheduler=cluster.name, options=[*cluster.gpu_options, *options], **settings)


def await_problem(sites, kind):
    """Returns the finding as an operator of the other site sees it."""
    [problem] = wait_for(
        kind, lambda: [found for found in sites.gpu.plan()["problems"] if found["kind"] == kind], SECONDS)
    metrics = sites.gpu.client.get("/metrics", headers=OPERATOR).text
    assert f'meshnode_job_problems{{model="m",kind="{kind}"}} 1' in metrics
    wait_for("the log says so", lambda: problem["advice"] in sites.gpu.log, SECONDS)
    return wait_for("status says so", lambda: [
        finding for finding in json.loads(sites.entry.command("status", "--json").stdout)["findings"]
        if finding["name"] == "job" and finding["advice"] == problem["advice"]], SECONDS)[0]


def assert_hours_agree(sites, cluster):
    """Ends all jobs, and compares what the node has counted with the scheduler's figures."""
    ids = [job["id"] for job in sites.gpu.plan()["jobs"] if job["id"]]
    assert sites.gpu.command("drain").returncode == 0
    for job in sites.gpu.plan()["jobs"]:
        sites.gpu.command("jobs", "cancel", job["name"])
    wait_for("all have ended", lambda: not cluster.queue() and all(
        job["state"] in ("ended", "failed") for job in sites.gpu.plan()["jobs"]), SECONDS)
    jobs = [job for job in sites.gpu.plan()["jobs"] if job["id"] in ids]
    counted, accounted = sum(job["nodeHours"] for job in jobs) * 3600, sum(map(cluster.used_seconds, ids))
    assert counted == pytest.approx(accounted, rel=0.02)
    return jobs


def test_a_listing_that_is_empty_by_mistake_ends_no_server(cluster, tmp_path):
    lie = tmp_path / "lie.sh"
    lie.touch()
    entry = entry_for(cluster, servers={"min": 2}, prefix=["sh", "-c", f'. {lie}; exec "$0"'])
    with Sites(tmp_path, [entry], cluster.environment) as sites:
        ids = [job["id"] for job in sites.gpu.await_jobs("serving", 2)]
        sites.entry.await_state("running")
        with Traffic(sites.entry).clients(3) as traffic:
            lie.write_text(cluster.broken_client)
            error = wait_for("the listing fails", lambda: sites.gpu.plan()["schedulerError"], SECONDS)
            assert cluster.broken_client_error in error
            # Only the lines before the first job come through, without any error.
            lie.write_text("sh | sed -n 1,2p; exit")
            wait_for("both are missed", lambda: len(sites.gpu.plan()["problems"]) == 2, SECONDS)
            lie.write_text("")
            wait_for("both are found", lambda: not sites.gpu.plan()["problems"], SECONDS)
        assert traffic.failures == [] and [job["id"] for job in sites.gpu.plan()["jobs"]] == ids
        jobs = assert_hours_agree(sites, cluster)
        gpu_hours = [2 * job["nodeHours"] for job in jobs]
        assert [job["gpuHours"] for job in jobs] == pytest.approx(gpu_hours, abs=1e-5)


def test_a_held_successor_is_reported_and_its_wait_is_no_estimate(cluster, tmp_path):
    with Sites(tmp_path, [entry_for(cluster, servers=KEPT)], cluster.environment) as sites:
        sites.gpu.await_jobs("serving")
        sites.entry.await_state("running")
        with Traffic(sites.entry).clients(2) as traffic:
            with cluster.stopped_queue():
                sites.gpu.reload(models=[entry_for(cluster, "--label", "new", servers=KEPT)])
                [job] = sites.gpu.await_jobs("queued")
                cluster.hold(job["id"])
            assert f"job {job['id']} is held: " in await_problem(sites, "held")["what"]
            assert sites.gpu.jobs("held")[0]["id"] == job["id"]
            cluster.release(job["id"])
            traffic.await_answer_of("new")
        assert traffic.failures == [] and sites.gpu.plan()["problems"] == []
        assert_hours_agree(sites, cluster)


def test_a_suspended_job_is_replaced_and_charged_once(cluster, tmp_path):
    entry = entry_for(cluster, servers=KEPT, orphanSeconds=10)
    with Sites(tmp_path, [entry], cluster.environment) as sites:
        [job] = sites.gpu.await_jobs("serving")
        sites.entry.await_state("running")
        with cluster.stopped_queue():
            cluster.suspend(job["id"])
            await_problem(sites, "suspended")
            [replacement] = sites.gpu.await_jobs("queued")
            assert replacement["reason"] == f"job {job['id']} is suspended"
            # By now it has been away for longer than it may go without its node.
            sites.entry.await_state("queued")
            cluster.resume(job["id"])
        wait_for("it serves again", lambda: "job resumed" in sites.gpu.log and sites.gpu.jobs("serving"), SECONDS)
        sites.entry.await_state("running")
        with Traffic(sites.entry).clients(2) as traffic:
            wait_for("one job is left", lambda: len(cluster.queue()) == 1 and traffic.served, SECONDS)
        assert traffic.failures == [] and "job failed" not in sites.gpu.log
        assert_hours_agree(sites, cluster)


def test_a_walltime_is_shortened_to_fit_before_maintenance(cluster, tmp_path):
    models = [entry_for(cluster)]
    with cluster.maintenance(begins_in_seconds=1800), Sites(tmp_path, models, cluster.environment) as sites:
        assert sites.gpu.command("drain", "--from", "40m", "--until", "3h").returncode == 0
        assert sites.gpu.command("pin", "m").returncode == 0
        [job] = sites.gpu.await_jobs("serving")
        assert 1140 <= cluster.walltime_seconds(job["id"]) <= 1800


def test_the_same_holds_through_globus_compute(cluster, tmp_path):
    """Globus is emulated. The function that it runs, and the scheduler, are real."""
    recipe = {"command": model()["backend"]["command"], "options": cluster.gpu_options}
    (tmp_path / "m.json").write_text(json.dumps(recipe))
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text(SECRET)
    environment = {**cluster.environment, "HOME": str(pathlib.Path.home()), "MESHNODE_JOBS": str(tmp_path),
                   "MESHNODE_SCHEDULER": cluster.name}
    entry = {**model(), "backend": {"kind": "globusCompute", "style": "job", "endpoint": ENDPOINT}}
    with emulation(tmp_path, endpoints=[{"id": ENDPOINT, "name": "login", "environment": environment}]) as globus:
        compute = {"clientId": CLIENT, "secretFile": str(tmp_path / "secret"),
                   "services": dict.fromkeys(("auth", "groups", "compute"), globus.url)}
        with Sites(tmp_path, [], globusCompute=compute) as sites:
            sites.gpu.reload(models=[entry])
            assert sites.gpu.command("drain", "--from", "40m", "--until", "3h").returncode == 0
            with cluster.stopped_queue():
                assert sites.gpu.command("pin", "m").returncode == 0
                [job] = sites.gpu.await_jobs("queued")
                cluster.hold(job["id"])
            await_problem(sites, "held")
            cluster.release(job["id"])
            assert sites.gpu.await_jobs("serving")[0]["gpus"] == 2
            assert 1140 <= cluster.walltime_seconds(job["id"]) <= 2400
            cluster.suspend(job["id"])
            wait_for("its replacement serves",
                     lambda: [found for found in sites.gpu.jobs("serving") if found["id"] != job["id"]], SECONDS)
            assert_hours_agree(sites, cluster)


def test_doctor_runs_a_job_and_says_where_it_stops(cluster, tmp_path):
    models = [
        model("good", scheduler=cluster.name),
        model("strict", scheduler=cluster.name, setup="set -e\nfalse\necho after"),
        model("walled", scheduler=cluster.name, nodeAddress="127.0.0.1:9"),
        model("rejected", scheduler=cluster.name, options=["-q", "nowhere", "-p", "nowhere"])]
    with Sites(tmp_path, models, cluster.environment) as sites:
        output = run("doctor", "--config", sites.gpu.path, "--submit", "--json", environment=cluster.environment).stdout
        found = [f"{finding['level']} {finding['what']}" for finding in json.loads(output)["findings"]]
        for expected in ("ok a job of good would be accepted", "fail a job of rejected would be rejected",
                         "ok good: probe passed", "fail strict: probe failed: setup ended with exit code 1",
                         "fail walled: probe failed: cannot reach 127.0.0.1:9"):
            assert any(line.startswith(expected) for line in found), found
        wait_for("no job is left", lambda: not cluster.queue(), SECONDS)


@pytest.mark.long
def test_a_limit_of_one_job_is_reported_and_the_successor_follows_the_end(cluster, tmp_path):
    with cluster.limit_of_one_job() as options:
        entry = entry_for(cluster, servers=KEPT, walltimeSeconds=120, options=options)
        with Sites(tmp_path, [entry], cluster.environment) as sites:
            [first] = sites.gpu.await_jobs("serving")
            sites.entry.await_state("running")
            with Traffic(sites.entry).clients(2) as traffic:
                [problem] = wait_for("the limit shows", lambda: sites.gpu.plan()["problems"], 2 * SECONDS)
                assert problem["kind"] in ("rejected", "limited")
                wait_for("another job serves",
                         lambda: [job for job in sites.gpu.jobs("serving") if job["id"] != first["id"]], 2 * SECONDS)
                assert sites.gpu.plan()["pausedSeconds"] == 0
                served = traffic.served.total()
                wait_for("it answers", lambda: traffic.served.total() > served, SECONDS)
            assert all("model_not_running" in failure for failure in traffic.failures), traffic.failures
            assert_hours_agree(sites, cluster)


@pytest.mark.long
@pytest.mark.parametrize("release", RELEASES_WITH_JOBS)
def test_a_job_of_a_release_serves_across_an_upgrade(cluster, tmp_path, release):
    script = pathlib.Path(__file__).resolve().parents[2] / "scripts/released-program"
    released = subprocess.run([script, release], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    with Sites(tmp_path, [entry_for(cluster, servers=KEPT)], cluster.login_environment, program=released) as sites:
        [job] = sites.gpu.await_jobs("serving")
        assert pathlib.Path(f"/proc/{sites.gpu.process.pid}/exe").samefile(released)
        sites.entry.await_state("running")
        with Traffic(sites.entry).clients(2) as traffic:
            wait_for("it answers", traffic.served.total, SECONDS)
            sites.gpu.process.send_signal(signal.SIGTERM)
            sites.gpu.process.wait(SECONDS)
            sites.gpu.kill()
            sites.gpu.program = PROGRAM
            sites.gpu.start()
            sites.gpu.await_jobs("serving")
            served = traffic.served.total()
            wait_for("it answers again", lambda: traffic.served.total() > served, SECONDS)
        assert [found["id"] for found in sites.gpu.plan()["jobs"]] == list(cluster.queue()) == [job["id"]]
        assert_hours_agree(sites, cluster)
