"""A released node sends requests to a model that runs as jobs, and its own jobs outlast an upgrade."""

import contextlib
import os
import signal
import subprocess

import pytest
from cluster import SHARED_JOB, Cluster, job_model, tenant_model
from federations import await_replicas, federation, know_each_other, start_together

from testkit.clients.chat import chat
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import PROGRAM, run
from testkit.rigs.job_sites import SECONDS, Sites, model
from testkit.rigs.nodes import TOKENS, write_configuration
from testkit.rigs.replicas import write_secret


def test_a_released_node_uses_an_attached_server(released, tmp_path):
    with Sites(tmp_path, [model(scheduler="none")]) as sites, contextlib.ExitStack() as stack:
        def start(*command):
            process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, start_new_session=True))
            stack.callback(os.killpg, process.pid, signal.SIGKILL)

        assert sites.gpu.command("jobs", "attach", "m", "--out", tmp_path / "attach.sh").returncode == 0
        start("bash", tmp_path / "attach.sh")
        listen = {"api": f"127.0.0.1:{free_port()}", "mesh": f"127.0.0.1:{free_port()}"}
        start(released, "serve", "--config", write_configuration(
            tmp_path, sites.authority.issue("entry", "old"), "tests", "entry", "old",
            [sites.gpu.settings["listen"]["mesh"]], listen=listen))
        answer = wait_for("it is answered", lambda: chat(
            f"http://{listen['api']}", TOKENS["user"], "m", "Hi.").raise_for_status(), SECONDS)
        assert answer.json()["choices"][0]["message"]["content"] == "server Hi."


def test_a_running_job_keeps_serving_across_an_upgrade(released, tmp_path):
    """Only a user of the other site has asked for it, so nothing but the stored demand keeps it."""
    sites = {"gpu": {"models": [job_model("m", sites=["*"]), job_model("unused")]}, "entry": {}}
    with contextlib.closing(Cluster(tmp_path / "cluster")) as cluster, federation(tmp_path, sites) as (gpu, entry):
        def server_process():
            know_each_other([gpu, entry], {"gpu": "m"})
            answer = wait_for("it is answered", lambda: entry.chat("m").raise_for_status(), SECONDS)
            return answer.json()["choices"][0]["message"]["content"].split()[0]

        def jobs(name):
            [plan] = [plan for plan in gpu.read("/mesh/jobs")["models"] if plan["id"] == name]
            return [(job["id"], job["name"], job["state"]) for job in plan["jobs"]]

        gpu.environment = cluster.environment
        start_together({gpu: released, entry: released})
        wait_for("a request has caused a job", lambda: entry.chat("m") and cluster.actions(), SECONDS)
        process = server_process()
        wait_for("the job serves", lambda: jobs("m")[0][2] == "serving", SECONDS)
        [job] = jobs("m")

        gpu.stop()
        gpu.start(PROGRAM)
        wait_for("the job serves again", lambda: jobs("m") == [job], SECONDS)
        # Once the node has submitted a job for another model, it has also decided about this one.
        assert run("pin", "unused", "--node", gpu.client.base_url, token=TOKENS["operator"]).returncode == 0
        wait_for("the other job is submitted", lambda: jobs("unused")[0][0], SECONDS)
        assert server_process() == process and jobs("m") == [job]
        assert len([action for action in cluster.actions() if "-unused-" not in action]) == 1, cluster.actions()


def test_the_servers_of_a_shared_job_outlast_an_upgrade(released, tmp_path):
    """The job keeps running the release's script, which then loads another model for this program."""
    models = [tenant_model(name, gpus=1) for name in ("loaded", "later")]
    with (contextlib.closing(Cluster(tmp_path / "cluster")) as cluster,
          federation(tmp_path, {"gpu": {"models": models, "sharedJobs": [SHARED_JOB]}}) as (gpu,)):
        def server_process(name):
            answer = wait_for(f"{name} answers", lambda: gpu.chat(name).raise_for_status(), SECONDS)
            return answer.json()["choices"][0]["message"]["content"].split()[0]

        gpu.environment = cluster.environment
        gpu.start(released)
        process = server_process("loaded")
        gpu.stop()
        gpu.start(PROGRAM)
        assert server_process("later") != process
        assert server_process("loaded") == process
        assert [action.split()[0] for action in cluster.actions()] == ["qsub"]


@pytest.mark.parametrize("is_owner_released", [True, False])
def test_a_job_outlasts_its_owner_at_replicas_of_both_programs(released, tmp_path, is_owner_released):
    settings = {"models": [job_model("m")], "siteSecretFile": write_secret(tmp_path / "site.secret")}
    with (contextlib.closing(Cluster(tmp_path / "cluster")) as cluster,
          federation(tmp_path, {"gpu/n1": settings, "gpu/n2": settings}) as members):
        def server_process(member):
            answer = wait_for("it is answered", lambda: member.chat("m").raise_for_status(), SECONDS)
            return answer.json()["choices"][0]["message"]["content"].split()[0]

        def owns(member):
            return "this replica owns the jobs" in member.log.read_text()

        owner, follower = members
        owner.environment = follower.environment = cluster.environment
        owner.start(released if is_owner_released else PROGRAM)
        process = server_process(owner)
        follower.start(PROGRAM if is_owner_released else released)
        await_replicas(owner, follower)
        wait_for("the job has attached to both", lambda: [
            offer["state"] for offer in follower.read("/mesh/catalog")["models"][0]["sites"]] == ["running"] * 2,
            SECONDS)
        assert owns(owner) and not owns(follower)
        owner.stop()
        wait_for("the follower takes over", lambda: owns(follower), SECONDS)
        assert server_process(follower) == process
        assert [action.split()[0] for action in cluster.actions()] == ["qsub"]
