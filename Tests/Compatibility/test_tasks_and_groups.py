"""Released nodes beside one that has tasks, groups, monthly quotas and background responses."""

import contextlib

from federations import federation, know_each_other, start_together

from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.inference.task_server import TaskServer
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM
from testkit.rigs.job_sites import SECONDS


def test_a_release_gets_only_what_it_can_serve(released, tmp_path):
    with contextlib.closing(Stub()) as stub, contextlib.closing(TaskServer("new")) as tasks:
        backend = {"kind": "openai", "url": f"http://127.0.0.1:{stub.port}/v1", "upstreamModel": CHAT_MODEL}
        sites = {
            "old": {"models": [{"id": "both", "backend": backend}, {"id": "chat", "backend": backend}]},
            "new": {
                "models": [tasks.entry(), tasks.entry("both", reasoningLevels=["low"])],
                "modelGroups": {"coder": ["absent", "chat"]},
                "quotas": [{"name": "r", "each": "user", "tokensPerMonth": 1_000_000, "shared": True}],
                "responses": {"store": True},
                "batches": {"store": True},
            },
        }
        with federation(tmp_path, sites) as (old, new):
            start_together({old: released, new: PROGRAM})
            know_each_other([old, new], {"old": "chat", "new": "sam"})

            def task(model):
                return new.post("/v1/tasks", "user", json={"model": model, "endpoint": "segment"})

            assert {task("both").json()["server"] for _ in range(8)} == {"new"}
            assert task("both@old").status_code == task("chat").status_code == old.chat("sam").status_code == 400
            assert old.chat("both").headers["X-Mesh-Site"] == "old"
            assert len(tasks.tasks) == 8

            answer = wait_for("it has a share", lambda: new.chat("coder").raise_for_status(), SECONDS)
            assert answer.headers["X-Mesh-Site"] == "old"
            queued = new.post(
                "/v1/responses", "user", json={"model": "chat", "input": "Hi.", "background": True}
            ).json()
            path = f"/v1/responses/{queued['id']}"
            wait_for("it completes", lambda: new.get(path, "user").json()["status"] == "completed", SECONDS)
