"""A node of the last release beside one that has tasks, groups, monthly quotas and background responses."""

import contextlib
import itertools
import json

from federations import ROLES, federation, know_each_other, start_together
from heritage import backend as stub_backend
from write_batches import GROUP, GROUP_DEFAULTS, references

from testkit.clients.tables import create, result_of, rows_of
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


def test_a_table_from_a_ris_file_reaches_the_other_node_with_its_groups_defaults(released, tmp_path):
    with contextlib.closing(Stub()) as stub:
        sites = {
            site: {"models": [{"id": f"at-{site}", "backend": stub_backend(f"127.0.0.1:{stub.port}")}],
                   "modelGroups": {GROUP: {"members": [f"at-{other}"], "defaults": GROUP_DEFAULTS}}}
            for site, other in itertools.permutations(["old", "new"])}
        with federation(tmp_path, sites) as (old, new):
            start_together({old: released, new: PROGRAM})
            know_each_other([old, new], {"old": "at-old", "new": "at-new"})
            for entry in (old, new):
                entry.client.headers.update(ROLES["user"])
                abstract = f"Entered at {entry.site}."
                created = create(entry.client, references(abstract), "search.ris", model=GROUP, prompt="{abstract}")
                assert [row[-2] for row in rows_of(result_of(entry.client, created))[1:]] == ["from the stub"] * 2
                assert GROUP_DEFAULTS.items() <= json.loads(stub.request_with(abstract)["body"]).items()
