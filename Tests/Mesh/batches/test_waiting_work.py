"""Background responses and batches that cannot run: what they hold meanwhile, and that each still ends."""

import concurrent.futures
import contextlib
import json
import os
import re
import threading

import pytest

from testkit.inference.server_stand_in import StandIn, completion
from testkit.processes import wait_for
from testkit.rigs.lone_node import SECONDS, entry, lone_node
from testkit.rigs.nodes import TOKENS

USER = TOKENS["user"]
SLOTS = 2
QUEUE_PLACES = 32
# Several times what the model's slots and queue hold.
MANY = 100
SETTINGS = {
    "responses": {"store": True, "backgroundPerUser": 2 * MANY},
    "batches": {"store": True, "batchesPerUser": 2 * MANY},
    "limits": {"queueRequests": QUEUE_PLACES},
}


@pytest.fixture
def stalled(tmp_path):
    """A node whose slots are taken by requests that its server answers only once `node.release` is set."""
    release = threading.Event()

    def script(handler, _):
        release.wait(2 * SECONDS)
        handler.answer(200, completion())

    with contextlib.closing(StandIn()) as server:
        model = entry(server)
        model["backend"]["slots"] = SLOTS
        with (
            lone_node(tmp_path, models=[model], **SETTINGS) as node,
            concurrent.futures.ThreadPoolExecutor() as pool,
        ):
            node.await_state("running")
            server.script = script
            node.release = release
            try:
                for _ in range(SLOTS):
                    pool.submit(node.chat, TOKENS["operator"])
                wait_for("the slots are taken", lambda: len(server.generated) == SLOTS, SECONDS)
                yield node
            finally:
                release.set()


def start_response(node, token=USER, headers=None):
    body = {"model": "m", "input": "Hi.", "background": True, "max_output_tokens": 16}
    return (
        "/v1/responses/" + node.call(token, "/v1/responses", headers=headers, json=body).raise_for_status().json()["id"]
    )


def start_batch(node):
    body = {"model": "m", "max_tokens": 16, "messages": [{"role": "user", "content": "Hi."}]}
    requests = [{"custom_id": name, "params": body} for name in "ab"]
    created = node.call(USER, "/v1/messages/batches", json={"requests": requests})
    return "/v1/batches/" + created.raise_for_status().json()["id"]


def show(node, path, token=USER):
    return node.call(token, path).json()


def await_status(node, path, status, token=USER):
    return wait_for(status, lambda: (now := show(node, path, token)).get("status") == status and now, SECONDS)


def await_waiting(node, path, token=USER):
    return wait_for("it waits", lambda: show(node, path, token).get("mesh", {}).get("waiting"), SECONDS)


def open_batch_files(node):
    folder = f"/proc/{node.process.pid}/fd"
    targets = []
    for name in os.listdir(folder):
        with contextlib.suppress(FileNotFoundError):
            targets.append(os.readlink(f"{folder}/{name}"))
    return [target for target in targets if target.endswith(".jsonl")]


def queued(node):
    return sum(map(int, re.findall(r"^meshnode_admission_waiting\{.*\} (\d+)$", node.metrics(), re.MULTILINE)))


@pytest.mark.parametrize("start", [start_response, start_batch])
def test_it_holds_no_file_leaves_the_queue_to_others_and_then_completes(stalled, start):
    paths = [start(stalled) for _ in range(MANY)]
    await_waiting(stalled, paths[-1])
    wait_for("one is queued", lambda: queued(stalled), SECONDS)
    # A line that is being read has its file open for a moment.
    assert len(open_batch_files(stalled)) <= 1
    assert queued(stalled) == 1
    stalled.release.set()
    for path in paths:
        await_status(stalled, path, "completed")


def test_it_ends_in_the_middle_of_the_queue_when_cancelled_deleted_late_or_blocked(stalled):
    for _ in range(MANY // 4):
        start_response(stalled)
    key = json.loads(stalled.run("users", "add", "carol", "--key", "--json"))["key"]
    cancelled, deleted = start_response(stalled), start_response(stalled)
    blocked = start_response(stalled, key)
    late = start_response(stalled, headers={"Mesh-Deadline": "2"})
    await_waiting(stalled, blocked, key)

    assert stalled.call(USER, f"{cancelled}/cancel", "POST").json()["status"] == "cancelled"
    assert len(show(stalled, f"{cancelled}/input_items")["data"]) == 1
    assert stalled.call(USER, deleted, "DELETE").status_code == 200
    assert await_status(stalled, late, "failed")["error"]["reason"] == "deadline_exceeded"
    assert stalled.call(USER, deleted).status_code == 404

    def carols():
        return [
            batch for batch in show(stalled, "/mesh/batches", TOKENS["operator"])["data"] if batch["user"] == "carol"
        ]

    assert carols()
    stalled.run("block", "user", "carol", "--reason", "a test")
    wait_for("her response has ended", lambda: not carols(), SECONDS)


def test_it_survives_a_restart_while_it_waits(stalled):
    paths = [start_response(stalled) for _ in range(MANY // 2)]
    await_waiting(stalled, paths[-1])
    stalled.kill()
    stalled.release.set()
    stalled.start()
    for path in paths:
        await_status(stalled, path, "completed")
