"""Servers that start at another site in time: for announced maintenance, for a batch's window, and after a loss."""

import json

import pytest
from test_lending import site

from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Federation, Traffic, model

pytestmark = pytest.mark.long


def test_another_site_starts_the_model_before_announced_maintenance(slurm, tmp_path):
    with Federation(tmp_path, slurm.environment, site("a", servers={"min": 1}), site("b"), []) as sites:
        sites.a.await_jobs("serving")
        own, other = Traffic(sites.a), Traffic(sites.c)
        with own.clients(1), other.clients(1):
            other.await_answer_of("a")
            assert sites.a.command("drain", "--from", "60s", "--until", "1h").returncode == 0
            [job] = sites.b.await_jobs("serving")
            assert job["reason"] == "maintenance is announced at a"
            [job] = sites.a.await_jobs("ended")
            assert job["detail"] == "its node is in maintenance"
            own.await_answer_of("b")
            other.await_answer_of("b")
        assert own.failures == other.failures == []
        assert sites.a.command("undrain").returncode == 0
        sites.a.await_jobs("serving")


def test_a_batch_gets_another_site_s_server_only_if_its_window_needs_it(slurm, tmp_path):
    def submit(node, lines, window):
        body = {"model": "m", "messages": [{"role": "user", "content": "sleep 2"}]}
        line = {"method": "POST", "url": "/v1/chat/completions", "body": body}
        text = "".join(json.dumps({"custom_id": str(number), **line}) + "\n" for number in range(lines))
        file = node.client.post("/v1/files", data={"purpose": "batch"}, files={"file": ("in.jsonl", text)})
        return node.client.post("/v1/batches", json={
            "input_file_id": file.raise_for_status().json()["id"], "endpoint": "/v1/chat/completions",
            "completion_window": window}).raise_for_status().json()["id"]

    with Federation(tmp_path, slurm.environment, site("a", servers={"min": 1}), site("b"), []) as sites:
        sites.a.await_jobs("serving")
        # It fills the server for longer than a shortage takes to start another.
        patient = submit(sites.c, 80, "24h")
        wait_for("the batch ends",
                 lambda: sites.c.client.get(f"/v1/batches/{patient}").json()["status"] == "completed", 2 * SECONDS)
        assert sites.b.plan()["jobs"] == []
        submit(sites.c, 8000, "1h")
        assert sites.b.await_jobs("serving")[0]["reason"] == "no site had room for the users of c"


def test_the_servers_of_a_site_that_vanishes_are_replaced_at_once(slurm, tmp_path):
    # No server of a answers while the test runs, so no queue there can show what is needed.
    slow = [model("m", "--load-seconds", "3600", servers={"max": 6}, start={"expectedSeconds": 100})]
    with Federation(tmp_path, slurm.environment, slow, site("b", servers={"min": 3, "max": 3}), []) as sites:
        sites.b.await_jobs("serving", 3)
        with Traffic(sites.a).clients(6) as traffic:
            # The mean follows slowly. After 30 streams of each client, it is more than the four slots of one server.
            wait_for("the demand is measured", lambda: traffic.served.total() >= 180, 2 * SECONDS)
            assert sites.a.plan()["jobs"] == []
            sites.b.kill()
            wait_for("a has more than a first job", lambda: sites.a.plan()["wanted"] > 1, SECONDS)
            # It has never run the model, and assumes the slots of b's servers.
            assert sites.a.plan()["wanted"] <= 3
