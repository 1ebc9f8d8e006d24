"""`/mesh/events`: what happens, told to whoever listens, at nobody else's cost."""

import contextlib
import json
from collections.abc import Iterator

import httpx

from testkit.processes import wait_for
from testkit.rigs.harness import Mesh, Node

READERS = 64


@contextlib.contextmanager
def listening(node: Node, token: str, after: str | None = None) -> Iterator[Iterator[dict]]:
    """Events as they come: `id`, `event`, `data`, and `comments` that stood before."""
    headers = {"Authorization": f"Bearer {token}"} | ({"Last-Event-ID": after} if after else {})
    with httpx.stream("GET", f"{node.api}/mesh/events", headers=headers, timeout=30) as answer:
        assert answer.status_code == 200, answer.read()
        assert answer.headers["content-type"] == "text/event-stream"

        def parsed() -> Iterator[dict]:
            event: dict = {"comments": []}
            for line in answer.iter_lines():
                name, _, value = line.partition(":")
                if line and not name:
                    event["comments"].append(value.strip())
                elif line:
                    event[name] = value.strip()
                elif "data" in event:
                    yield {**event, "id": int(event["id"]), "data": json.loads(event["data"])}
                    event = {"comments": []}

        yield parsed()


def test_a_request_is_told_as_its_receipt_has_it(mesh: Mesh):
    node = mesh.node("alpha")
    with listening(node, mesh.tokens["viewer"]) as events:
        answer = mesh.chat(node, "solo")
        told = next(one for one in events if one["data"].get("requestId") == answer.headers["x-request-id"])
    receipt = mesh.receipt(answer, node)
    assert told["event"] == "route"
    assert told["data"] == {name: receipt[name] for name in told["data"]}
    assert told["data"]["site"] == "beta"


def test_what_was_missed_is_told_later(mesh: Mesh):
    node = mesh.node("alpha")
    with listening(node, mesh.tokens["viewer"], after="0") as events:
        first = [next(events) for _ in range(4)]
        # What a node serves may be told before the next node is.
        while sum(one["event"] == "node" for one in first) < 3:
            first.append(next(events))
    assert {one["data"]["site"] for one in first if one["event"] == "node"} == {"alpha", "beta", "gamma"}
    with listening(node, mesh.tokens["viewer"], after=str(first[1]["id"])) as events:
        assert [next(events)["id"] for _ in range(2)] == [first[2]["id"], first[3]["id"]]
    assert mesh.get("/mesh/events", role="user").status_code == 403
    wrong = httpx.get(f"{node.api}/mesh/events", headers={**mesh.headers("viewer"), "Last-Event-ID": "x"})
    assert wrong.status_code == 400 and wrong.json()["error"]["param"] == "Last-Event-ID"


def test_listeners_are_no_work_and_only_so_many(mesh: Mesh):
    node = mesh.node("gamma")
    with contextlib.ExitStack() as stack:
        for _ in range(READERS):
            stack.enter_context(listening(node, mesh.tokens["viewer"]))
        refused = mesh.get("/mesh/events", node=node)
        assert refused.status_code == 503 and refused.json()["error"]["code"] == "too_many_readers"
        # The refusal was sent before it was over.
        wait_for("listeners do not count", lambda: mesh.post(
            node, "/mesh/undrain", role="operator").json() == {"draining": False, "inFlight": 0}, 10)
    wait_for("their places are free", lambda: httpx.head(
        f"{node.api}/mesh/events", headers=mesh.headers("viewer"), timeout=5).status_code == 200, 10)


def test_who_is_blocked_hears_no_more(mesh: Mesh):
    node = mesh.node("gamma")
    with listening(node, mesh.tokens["viewer"]) as events:
        block = mesh.post(node, "/mesh/blocks", role="operator", json={"kind": "user", "subject": "viewer", "reason": "a test"})
        try:
            assert block.status_code == 201, block.text
            # Without an end to the stream, this would not end.
            assert {one["event"] for one in events} <= {"node", "model", "route", "operator"}
        finally:
            httpx.delete(f"{node.api}/mesh/blocks/{block.json()['id']}", headers=mesh.headers("operator"), timeout=10)
