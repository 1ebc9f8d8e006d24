"""A backup has users' files, batches and tables."""

import shutil
import threading

import pytest

from testkit.clients.tables import await_end, create, repeat, repeating_node, rows_of, upload
from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.lone_node import SECONDS

ROWS = [f"row {number}" for number in range(8)]
HELD = ROWS[-1]


@pytest.mark.parametrize("is_running", [False, True], ids=["stopped", "running, with batches.directory"])
def test_a_lost_disk_loses_no_work(tmp_path, is_running):
    released = threading.Event()

    def hold_one(handler, body):
        if body["messages"][-1]["content"] == HELD:
            released.wait(SECONDS)
        repeat(handler, body)

    settings = {"batches": {"directory": str(tmp_path / "elsewhere")}} if is_running else {}
    with repeating_node(tmp_path, **settings) as node:
        client, config = node.client, ["--config", node.path]
        file = upload(client, "a file")
        finished = await_end(client, create(client, "a\nfinished\n"))["id"]
        node.server.script = hold_one
        running = create(client, "\n".join(["a", *ROWS]))
        path = f"/v1/batches/{running.json()['id']}"
        wait_for("one row is left", lambda: client.get(path).json()["mesh"]["done"] == len(ROWS) - 1, SECONDS)
        assert run("backup", tmp_path / "whole", *config).returncode == 0
        assert run("backup", tmp_path / "small", "--without-batches", *config).returncode == 0
        assert not list((tmp_path / "small").rglob("*.jsonl"))

        shutil.copytree(tmp_path / "whole", tmp_path / "damaged")
        next((tmp_path / "damaged").rglob("output.jsonl")).write_text("")
        refused = run("restore", tmp_path / "damaged", *config)
        assert refused.returncode == 1 and "--without-batches" in refused.stderr

        node.kill()
        released.set()
        stored = [item.parent.parent for item in tmp_path.rglob(finished) if "whole" not in item.parts]
        for folder in stored:
            shutil.rmtree(folder)
        if is_running:
            node.start()
            assert client.get(path).status_code == 404
            later = upload(client, "made after the backup")
        restored = run("restore", tmp_path / "whole", *config)
        assert restored.returncode == 0, restored.stderr
        node.restart() if is_running else node.start()

        wait_for("the batch is read", lambda: client.get(path).is_success, SECONDS)
        assert await_end(client, running)["status"] == "completed"
        assert [row[1] for row in rows_of(client.get(f"{path}/table").content)[1:]] == ROWS
        assert sum(body["messages"][-1]["content"] == ROWS[0] for body in node.server.generated) == 1
        assert rows_of(client.get(f"/v1/batches/{finished}/table").content)[1][1] == "finished"
        assert client.get(f"/v1/files/{file}/content").text == "a file"
        assert not is_running or client.get(f"/v1/files/{later}").is_success
