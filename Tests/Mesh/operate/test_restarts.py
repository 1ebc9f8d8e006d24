"""What a node has read, and what it has kept, at the first moment after its start."""

import concurrent.futures
import contextlib

import httpx

from testkit.clients.tables import await_end, create, repeating_node
from testkit.rigs.job_sites import OPERATOR, SECONDS

BATCHES = 300
AT_ONCE = 10
BLOCKED_USERS = 150


def test_the_first_request_finds_all_batches(tmp_path):
    with repeating_node(tmp_path) as node:
        for _ in range(BATCHES // AT_ONCE):
            for created in [create(node.client, "text\nHello.\n") for _ in range(AT_ONCE)]:
                await_end(node.client, created)
        node.process.terminate()
        node.process.wait(SECONDS)
        with concurrent.futures.ThreadPoolExecutor() as operator:
            purged = operator.submit(purge_at_once, node)
            node.start()
            assert purged.result(SECONDS)["removed"]["batches"] == BATCHES


def purge_at_once(node) -> dict:
    """Tries without a pause, until the node listens."""
    for _ in range(1_000_000):
        with contextlib.suppress(httpx.ConnectError):
            return node.client.post("/mesh/purge", json={"user": "user"}, headers=OPERATOR).raise_for_status().json()
    raise AssertionError("the node does not start")


def test_a_block_that_was_set_many_times_at_once_stays_lifted(tmp_path):
    with repeating_node(tmp_path, loops=4) as node, concurrent.futures.ThreadPoolExecutor(8) as alerts:
        def block(subject):
            body = {"kind": "user", "subject": subject, "reason": "an alert"}
            node.client.post("/mesh/blocks", json=body, headers=OPERATOR).raise_for_status()

        for number in range(BLOCKED_USERS):
            list(alerts.map(block, [f"user{number}"] * 8))
            [active] = node.read("/mesh/blocks")["blocks"]
            node.client.delete(f"/mesh/blocks/{active['id']}", headers=OPERATOR).raise_for_status()
        node.restart()
        assert node.read("/mesh/blocks")["blocks"] == []
