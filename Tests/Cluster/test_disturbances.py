"""What a cluster, its administrators and the node's own machine do to jobs."""

import os
import signal

from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Sites, Traffic, model

KEPT = {"min": 1}


def test_a_preempted_job_finishes_its_streams_and_is_followed_through_the_queue(slurm, tmp_path):
    with Sites(tmp_path, [model(servers=KEPT, options=["--nodelist=gpu01"])], slurm.environment) as sites:
        job = sites.gpu.await_jobs("serving")[0]["id"]
        sites.entry.await_state("running")
        request = {"model": "m", "messages": [{"role": "user", "content": "Hi."}], "stream": True, "max_tokens": 160}
        with sites.entry.client.stream("POST", "/v1/chat/completions", json=request) as stream:
            lines = stream.iter_lines()
            next(lines)
            urgent = slurm.submit("--partition=urgent", "--nodelist=gpu01", "--exclusive")
            sites.gpu.await_jobs("draining")
            assert [line for line in lines if line][-1] == "data: [DONE]"
        # Its replacement needs the same host, so one of the two is released again.
        wait_for("it is requeued", lambda: "job requeued" in sites.gpu.log, SECONDS)
        [kept] = [found["id"] for found in sites.gpu.await_jobs("queued")]
        wait_for("users see it", lambda: sites.entry.offer()["stateReason"].startswith("its job is queued"), SECONDS)
        slurm.run("scancel", urgent)
        # Slurm holds a requeued job back for two minutes.
        if kept == job:
            slurm.run("scontrol", "update", f"JobId={job}", "StartTime=now")
        assert [found["id"] for found in sites.gpu.await_jobs("serving", seconds=2 * SECONDS)] == [kept]
        sites.entry.await_state("running")
        assert sites.entry.ask().json()["choices"][0]["message"]["content"].startswith(kept)
        assert list(slurm.queue()) == [kept] and "job failed" not in sites.gpu.log


def test_a_preemption_with_a_grace_time_fails_no_request(slurm, tmp_path):
    slurm.run("scontrol", "update", "PartitionName=gpu", "GraceTime=25")
    with Sites(tmp_path, [model(servers=KEPT)], slurm.environment) as sites:
        first = sites.gpu.await_jobs("serving")[0]
        with Traffic(sites.entry).clients(3) as traffic:
            traffic.await_answer_of(first["id"])
            urgent = slurm.submit("--partition=urgent", f"--nodelist={first['hosts']}", "--exclusive")
            wait_for("another job answers", lambda: len(traffic.served) == 2, SECONDS)
            wait_for("the urgent job runs", lambda: slurm.queue()[urgent] == "RUNNING", SECONDS)
        assert traffic.failures == []
        wait_for("one job is left", lambda: len(slurm.queue()) == 2, SECONDS)
    slurm.run("scontrol", "update", "PartitionName=gpu", "GraceTime=0")


def test_scancel_fails_no_request(slurm, tmp_path):
    with Sites(tmp_path, [model()], slurm.environment) as sites, Traffic(sites.entry).clients(3) as traffic:
        job = sites.gpu.await_jobs("serving")[0]["id"]
        traffic.await_answer_of(job)
        slurm.run("scancel", job)
        wait_for("another job answers", lambda: len(traffic.served) == 2, SECONDS)
        assert traffic.failures == []
        wait_for("its end", lambda: f"job ended: it was cancelled; model=m job={job}" in sites.gpu.log, SECONDS)
        assert len(slurm.queue()) == 1


def test_a_node_that_is_killed_finds_its_server_again(slurm, tmp_path, record_property):
    with Sites(tmp_path, [model()], slurm.environment) as sites, Traffic(sites.entry).clients(3) as traffic:
        job = sites.gpu.await_jobs("serving")[0]["id"]
        traffic.await_answer_of(job)
        sites.gpu.kill()
        sites.gpu.start()
        sites.gpu.await_jobs("serving")
        traffic.await_answer_of(job)
        assert list(slurm.queue()) == [job] and sites.gpu.log.count("job submitted") == 1
        record_property("requests of 3 clients that failed at kill -9", len(traffic.failures))


def test_a_node_that_is_killed_before_it_hears_the_id_finds_its_job(slurm, tmp_path):
    """The prefix withholds what `sbatch` prints."""
    prefix = ["sh", "-c", 'input=$(cat); case $input in *sbatch*) printf %s "$input" | "$0" >/dev/null; sleep 30;; '
                          '*) printf %s "$input" | "$0";; esac']
    with Sites(tmp_path, [model(servers=KEPT, prefix=prefix, options=["--hold"])], slurm.environment) as sites:
        [job] = wait_for("the job is queued", slurm.queue, SECONDS)
        assert sites.gpu.jobs("submitting")[0]["id"] is None
        sites.gpu.kill()
        sites.gpu.start()
        assert [found["id"] for found in sites.gpu.await_jobs("held")] == [job]
        slurm.run("scontrol", "release", job)
        sites.gpu.await_jobs("serving")
        assert list(slurm.queue()) == [job]


def test_jobs_are_replaced_when_their_record_is_lost(slurm, tmp_path):
    with Sites(tmp_path, [model(servers=KEPT, options=["--hold"])], slurm.environment) as sites:
        job = sites.gpu.await_jobs("held")[0]["id"]
        sites.gpu.kill()
        (tmp_path / "gpu-n1-state/jobs.json").write_text("{")
        sites.gpu.start()
        second = sites.gpu.await_jobs("held")[0]["id"]
        wait_for("only the new job is left", lambda: list(slurm.queue()) == [second], SECONDS)
        assert second != job and "jobs.json is damaged" in sites.gpu.log


def test_a_job_whose_node_stays_away_ends_itself(slurm, tmp_path):
    with Sites(tmp_path, [model(servers=KEPT, orphanSeconds=10)], slurm.environment) as sites:
        job = sites.gpu.await_jobs("serving")[0]["id"]
        sites.gpu.kill()
        wait_for("the job has ended", lambda: not slurm.queue() and not slurm.processes(job), SECONDS)
        sites.gpu.start()
        assert "the node has not answered for 10 s" in sites.gpu.command("jobs", "log", job).stdout


def test_a_compute_node_that_falls_silent_loses_its_job(slurm, tmp_path):
    """Stopped processes answer nothing and close nothing, as on a machine without power."""
    with Sites(tmp_path, [model(servers={"min": 2}, orphanSeconds=20)], slurm.environment,
               health={"timeoutSeconds": 2}) as sites:
        lost, other = (job["id"] for job in sites.gpu.await_jobs("serving", 2))
        with Traffic(sites.entry).clients(4) as traffic:
            traffic.await_answer_of(lost)
            for pid in slurm.processes(lost):
                os.kill(pid, signal.SIGSTOP)
            [failed] = sites.gpu.await_jobs("failed")
            assert (failed["id"], failed["detail"]) == (lost, "it has not answered for 20 s")
            traffic.await_answer_of(other)
            sites.gpu.await_jobs("serving", 2)
        # Only the streams that had begun there are lost, and they end with an error.
        assert len(traffic.failures) <= 4 and all("upstream_lost" in failure for failure in traffic.failures)
        wait_for("the job is gone", lambda: lost not in slurm.queue(), SECONDS)


def test_a_controller_that_is_down_changes_nothing(slurm, tmp_path):
    with Sites(tmp_path, [model(servers=KEPT), model("cold")], slurm.environment) as sites:
        job = sites.gpu.await_jobs("serving")[0]["id"]
        with Traffic(sites.entry).clients(2) as traffic:
            slurm.stop_controller()
            try:
                assert "Unable to contact slurm controller" in wait_for(
                    "the listing fails", lambda: sites.gpu.plan()["schedulerError"], SECONDS)
                assert sites.entry.await_state("offline", "cold")["stateReason"] == "its scheduler does not answer"
                assert "slurm does not answer" in sites.gpu.command("jobs").stdout
                traffic.await_answer_of(job)
            finally:
                slurm.start_controller()
            sites.entry.await_state("stopped", "cold")
        assert traffic.failures == [] and list(slurm.queue()) == [job]
