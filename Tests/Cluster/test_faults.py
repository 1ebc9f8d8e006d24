"""Jobs that do not become servers, and people who are not the job."""

import json
import subprocess

import pytest

from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.job_sites import SECONDS, SERVER, Sites, model


def message(response) -> str:
    assert response.status_code == 503, response.text
    return response.json()["error"]["message"]


def test_a_rejected_submission_reaches_users_operators_and_doctor(slurm, tmp_path):
    with Sites(tmp_path, [model(options=["--partition=none"]), model("good")], slurm.environment) as sites:
        assert "Invalid partition name specified" in message(sites.entry.ask())
        assert "Invalid partition name specified" in sites.entry.await_state("failed")["stateReason"]
        assert "job failed: it could not be submitted: sbatch: error" in sites.gpu.log
        report = json.loads(run("doctor", "--config", sites.gpu.path, "--json", environment=slurm.environment).stdout)
        found = {finding["what"]: finding["level"] for finding in report["findings"] if finding["name"] == "scheduler"}
        assert [level for what, level in found.items() if "a job of m would be rejected" in what] == ["fail"]
        assert [level for what, level in found.items() if "a job of good would be accepted" in what] == ["ok"]
        assert slurm.queue() == {}


def test_a_job_two_hours_away_is_submitted_once_and_users_hear_when(slurm, tmp_path):
    slurm.submit("--nodes=3", "--exclusive", "--time=2:00:00")
    wait_for("the cluster is full", lambda: list(slurm.queue().values()) == ["RUNNING"], SECONDS)
    with Sites(tmp_path, [model()], slurm.environment) as sites:
        response = sites.entry.ask()
        assert "is expected in 7" in message(response) and "(its job is queued" in message(response)
        assert 7000 < response.json()["error"]["eta_seconds"] <= 7320
        for _ in range(5):
            message(sites.entry.ask())
        assert sites.entry.offer()["state"] == "queued"
        assert list(slurm.queue("pending")) == [sites.gpu.jobs("queued")[0]["id"]]
        assert "starts in" in sites.gpu.command("jobs", "--wide").stdout


def test_a_crash_shows_its_log_to_operators_only_and_the_pause_grows(slurm, tmp_path):
    broken = tmp_path / "broken"
    broken.touch()
    models = [model("m", "--crash-if", str(broken), servers={"min": 1}), model("asked", "--crash-if", str(broken))]
    with Sites(tmp_path, models, slurm.environment) as sites:
        said = message(sites.entry.ask(name="asked"))
        assert "its last job ended (exit code 1)" in said and "CUDA" not in said
        [job] = sites.gpu.await_jobs("failed")
        assert "CUDA out of memory" in sites.gpu.command("jobs", "log", job["id"]).stdout
        wait_for("status quotes the log", lambda: "CUDA out of memory" in sites.gpu.command("status", "--wide").stdout,
                 SECONDS)
        assert "CUDA" not in sites.entry.command("status", "--json").stdout
        assert f"meshnode jobs log {job['id']}" in sites.gpu.command("jobs").stdout
        assert sites.gpu.client.get(f"/mesh/jobs/log?job={job['id']}").status_code == 403
        wait_for("the node logs it", lambda: "CUDA out of memory" in sites.gpu.log, SECONDS)
        sites.gpu.await_jobs("failed", 2)
        assert sites.gpu.plan()["pausedSeconds"] > 30
        # Nobody has asked again.
        assert len(sites.gpu.plan("asked")["jobs"]) == 1
        broken.unlink()
        sites.entry.await_state("stopped", "asked")
        assert sites.entry.ask(name="asked").status_code == 200


FAULTS = {
    "silent": ({"command": [*SERVER, "{port}", "--load-seconds", "3600"]}, "did not answer within 30 s", "loading"),
    "misnamed": ({"command": [*SERVER, "{port}", "--name", "other"], "start": {"expectedSeconds": 30}},
                 "set backend.upstreamModel", "loading other"),
    "missing": ({"command": ["vllm-nowhere", "{socket}"], "setup": "source /nowhere/activate"},
                "vllm-nowhere cannot be started: No such file or directory, after setup ended",
                "/nowhere/activate: No such file"),
    "leaving": ({"setup": "echo no modules; exit 3"}, "setup ended with exit code 3", "no modules"),
    "walled": ({"nodeAddress": "127.0.0.1:9", "orphanSeconds": 10}, "could not reach its node",
               "cannot report to the node at 127.0.0.1:9"),
}


def test_jobs_that_never_answer_are_given_up_and_say_why(slurm, tmp_path):
    models = [model(name, **backend) for name, (backend, _, _) in FAULTS.items()]
    with Sites(tmp_path, models, slurm.environment) as sites:
        for name in FAULTS:
            sites.gpu.client.post("/v1/chat/completions", headers={"Mesh-Deadline": "1"},
                                  json={"model": name, "messages": [{"role": "user", "content": "Hi."}]})
        for name, (_, cause, logged) in FAULTS.items():
            [job] = sites.gpu.await_jobs("failed", name=name)
            assert cause in job["detail"]
            assert logged in sites.gpu.command("jobs", "log", job["id"]).stdout
        wait_for("no job is left", lambda: not slurm.queue(), SECONDS)


def test_a_stored_script_attaches_nothing(slurm, tmp_path):
    def run_script() -> subprocess.CompletedProcess:
        return subprocess.run(["bash", script], capture_output=True, text=True, timeout=SECONDS)

    script = tmp_path / "stolen.sh"
    with Sites(tmp_path, [model(servers={"min": 1}, options=["--hold"], orphanSeconds=10)], slurm.environment) as sites:
        job = sites.gpu.await_jobs("held")[0]["id"]
        script.write_text(slurm.script(job))
        assert "the scheduler does not report the job as running" in run_script().stdout
        slurm.run("scontrol", "release", job)
        sites.gpu.await_jobs("serving")
        assert "already in use by another process" in run_script().stdout
        assert sites.gpu.ask().json()["choices"][0]["message"]["content"].startswith(job)
        assert sites.gpu.command("jobs", "cancel", job).returncode == 0
        sites.gpu.await_jobs("ended")
        assert "unknown or has expired" in run_script().stdout
        token = json.loads(script.read_text().split("END_OF_PROGRAM'\n")[1].splitlines()[0])["token"]
        assert token not in sites.gpu.log + (tmp_path / "gpu-n1-state/jobs.json").read_text()


def test_a_job_of_the_same_name_by_another_user_is_left_alone(slurm, tmp_path):
    with Sites(tmp_path, [model(servers={"min": 1}, options=["--hold"])], slurm.environment) as sites:
        [job] = sites.gpu.await_jobs("held")
        other = slurm.submit(f"--job-name={job['name']}", user="nobody")
        wait_for("the other job runs", lambda: slurm.queue()[other] == "RUNNING", SECONDS)
        sites.gpu.kill()
        sites.gpu.start()
        sites.gpu.reload(models=[])
        wait_for("the node has let go", lambda: sites.gpu.read("/mesh/jobs")["models"] == [], SECONDS)
        assert slurm.queue() == {other: "RUNNING"} and "job started" not in sites.gpu.log


#: Like `ssh`, it prints a banner and gives its arguments to another shell as one text.
LIKE_SSH = ["sh", "-c", 'echo "Welcome to login1"; exec sh -c "$*"', "ssh"]


@pytest.mark.parametrize("prefix", [[], LIKE_SSH], ids=["directly", "like ssh"])
def test_text_stays_text(slurm, tmp_path, prefix):
    text = f"""it's "$(touch {tmp_path}/ran)" `touch {tmp_path}/ran`; é \\"""
    label = f"{text}\nEND_OF_PROGRAM\n#SBATCH --nodes=9"
    name = "org/$(id);m|*"
    entry = model(name, "--label", label, prefix=prefix, options=[f"--comment={text}"],
                  setup="set -eux\nexport GREETING='two\nlines'")
    with Sites(tmp_path, [entry], slurm.environment) as sites:
        assert sites.entry.ask("Hi.", name).json()["choices"][0]["message"]["content"] == f"{label} Hi."
        [job] = sites.gpu.await_jobs("serving", name=name)
        assert slurm.run("squeue", "-h", "-j", job["id"], "-o", "%k") == text
        assert not (tmp_path / "ran").exists()
