"""Requests with an `Idempotency-Key`: run once, while their retries reach the same node."""

import collections
import concurrent.futures
import json
import pathlib
import secrets

import httpx
import openai
import pytest

from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import wait_for
from testkit.rigs.harness import Mesh, Node
from testkit.rigs.place import Place


@pytest.fixture
def entry(mesh: Mesh) -> Node:
    """A site without the stub's models: what it answers comes from another."""
    return mesh.node("alpha")


def body(**fields: object) -> dict:
    """One that the stub finds again, and the key that goes with it."""
    marker = secrets.token_hex(8)
    return {"model": CHAT_MODEL, "messages": [{"role": "user", "content": marker}], **fields}


def marker(sent: dict) -> str:
    return sent["messages"][0]["content"]


def runs(stub: Stub, sent: dict) -> int:
    return sum(marker(sent).encode() in request["body"] for request in stub.requests)


def chat_with_key(mesh: Mesh, node: Node, sent: dict, **headers: str) -> httpx.Response:
    return mesh.post(node, "/v1/chat/completions", headers={"Idempotency-Key": marker(sent), **headers}, json=sent)


@pytest.mark.parametrize("stream", [False, True])
def test_a_retry_gets_the_same_answer(mesh: Mesh, entry: Node, stub: Stub, stream: bool):
    sent = body(stream=stream)
    first, again = chat_with_key(mesh, entry, sent), chat_with_key(mesh, entry, sent, **{"X-Request-Id": "mine"})
    assert first.status_code == again.status_code == 200 and runs(stub, sent) == 1
    assert first.content == again.content and (b"[DONE]" in again.content) == stream
    assert "idempotent-replayed" not in first.headers and again.headers["idempotent-replayed"] == "true"
    own = {"date", "idempotent-replayed", "x-client-request-id"}
    assert {name: value for name, value in again.headers.items() if name not in own} == {
        name: value for name, value in first.headers.items() if name not in own}
    assert again.headers["x-client-request-id"] == "mine" and again.headers["x-mesh-site"] == "gamma"
    assert mesh.receipt(first, entry)["idempotency"] == "node"
    assert "idempotency" not in mesh.receipt(mesh.chat(entry, "common"), entry)


def test_those_who_ask_meanwhile_join(mesh: Mesh, entry: Node, stub: Stub):
    sent = body(stream=True, stub_events=20, stub_pause_seconds=0.02)
    with concurrent.futures.ThreadPoolExecutor(12) as pool:
        answers = list(pool.map(lambda _: chat_with_key(mesh, entry, sent), range(12)))
    assert {answer.content for answer in answers} == {answers[0].content} and b"[DONE]" in answers[0].content
    assert collections.Counter("idempotent-replayed" in answer.headers for answer in answers) == {True: 11, False: 1}
    assert runs(stub, sent) == 1


def test_it_goes_on_for_a_client_that_comes_back(mesh: Mesh, entry: Node, stub: Stub):
    sent = body(stream=True, stub_events=20, stub_pause_seconds=0.05)
    headers = {**mesh.headers("user"), "Idempotency-Key": marker(sent)}
    with httpx.stream("POST", f"{entry.api}/v1/chat/completions", headers=headers, json=sent, timeout=30) as first:
        assert next(first.iter_lines()).startswith("data: ")
    again = chat_with_key(mesh, entry, sent)
    events = [line for line in again.text.splitlines() if line.startswith("data: ")]
    assert len(events) == 21 and events[-1] == "data: [DONE]"
    assert again.headers["x-request-id"] == first.headers["x-request-id"] and runs(stub, sent) == 1


def test_the_sdks_own_retries(mesh: Mesh, entry: Node, stub: Stub):
    """The first attempt is given up before its answer comes; what the SDK sends after it has the same key."""
    sent = body(stub_pause_seconds=1.0)
    client = mesh.client(entry).with_options(max_retries=20, timeout=0.4)
    pause = {"stub_pause_seconds": sent.pop("stub_pause_seconds")}
    answer = client.chat.completions.create(**sent, extra_body=pause, extra_headers={"Idempotency-Key": marker(sent)})
    assert answer.choices[0].message.content == "from the stub" and runs(stub, sent) == 1


def test_another_body_is_refused_in_the_routes_words(mesh: Mesh, entry: Node, stub: Stub):
    sent = body()
    assert chat_with_key(mesh, entry, sent).status_code == 200
    other = chat_with_key(mesh, entry, {**sent, "temperature": 0.5})
    assert other.status_code == 422 and other.json()["error"]["code"] == "idempotency_key_reused"
    assert other.json()["error"]["param"] == "Idempotency-Key" and runs(stub, sent) == 1
    # Another route is another request, in whose words a repeated one is refused.
    headers = {"Idempotency-Key": marker(sent)}
    message = {"model": CHAT_MODEL, "max_tokens": 8, "messages": sent["messages"]}
    assert mesh.post(entry, "/v1/messages", headers=headers, json=message).status_code == 200
    refused = mesh.post(entry, "/v1/messages", headers=headers, json={**message, "max_tokens": 9})
    assert refused.status_code == 422 and refused.json()["type"] == "error"


def test_nobody_is_given_anothers_answer(mesh: Mesh, entry: Node, stub: Stub):
    sent = body()
    headers = {"Idempotency-Key": marker(sent)}
    answers = [mesh.post(entry, "/v1/chat/completions", role=role, headers=headers, json=sent)
               for role in ("user", "viewer", None, "user")]
    assert [answer.status_code for answer in answers] == [200, 200, 401, 200]
    assert ["idempotent-replayed" in answer.headers for answer in answers] == [False, False, False, True]
    assert runs(stub, sent) == 2


@pytest.mark.parametrize("fields", [
    {"stub_status": 400}, {"stub_status": 429}, {"stub_status": 500}, {"stream": True, "stub_cut_after": 2},
    {"stream": True, "stub_error_after": 2}])
def test_what_failed_is_run_anew(mesh: Mesh, entry: Node, stub: Stub, fields: dict):
    sent = body(**fields)
    first = chat_with_key(mesh, entry, sent)
    before = runs(stub, sent)
    again = chat_with_key(mesh, entry, sent)
    assert runs(stub, sent) > before >= 1 and again.status_code == first.status_code
    assert "idempotent-replayed" not in again.headers


@pytest.mark.parametrize("keys", [[""], ["x" * 256], ["a", "b"]])
def test_bad_keys(mesh: Mesh, entry: Node, keys: list[str]):
    fields = list(mesh.headers("user").items()) + [("Idempotency-Key", key) for key in keys]
    answer = httpx.post(f"{entry.api}/v1/chat/completions", headers=fields, json=body(), timeout=30)
    assert answer.status_code == 400 and answer.json()["error"]["param"] == "Idempotency-Key"


def test_a_chunked_body_and_a_first_gateways_route(mesh: Mesh, entry: Node, stub: Stub):
    sent = body()
    data = json.dumps(sent).encode()
    path = "/resource_server/gamma/vllm/v1/chat/completions"
    headers = {"Idempotency-Key": marker(sent), "Content-Type": "application/json"}
    first = mesh.post(entry, path, headers=headers, content=iter([data[:20], data[20:]]))
    again = mesh.post(entry, path, headers=headers, content=data)
    assert first.status_code == 200, first.text
    assert first.content == again.content and "idempotent-replayed" in again.headers and runs(stub, sent) == 1


def test_what_is_replayed_is_counted(mesh: Mesh, entry: Node):
    before = gauge_of(mesh, entry, "meshnode_replayed_total")
    sent = body()
    chat_with_key(mesh, entry, sent), chat_with_key(mesh, entry, sent)
    assert gauge_of(mesh, entry, "meshnode_replayed_total") == before + 1


def gauge_of(mesh: Mesh, node: Node, name: str) -> float:
    lines = mesh.get("/metrics", node=node).text.splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(f"{name} "))


def test_bounds(tmp_path: pathlib.Path, stub: Stub):
    """An answer longer than one may be is given whole, and run anew for a retry; nobody's request ends soon."""
    place = Place(tmp_path, stub, idempotency={"bytesPerUser": 65536, "patienceSeconds": 0})
    with place.running():
        def send(sent: dict) -> httpx.Response:
            return place.ask("/v1/chat/completions", "user", json=sent, headers={"Idempotency-Key": marker(sent)})

        long = body(stream=True, stub_events=1000)
        first, again = send(long), send(long)
        assert len(first.content) > 65536 and b"[DONE]" in first.content
        assert len(again.content) == len(first.content) and "idempotent-replayed" not in again.headers
        assert runs(stub, long) == 2
        short = body()
        assert "idempotent-replayed" not in send(short).headers and "idempotent-replayed" in send(short).headers

        left = body(stream=True, stub_events=1000, stub_pause_seconds=0.05)
        headers = {**place.headers("user"), "Idempotency-Key": marker(left)}
        with httpx.stream("POST", f"{place.api}/v1/chat/completions", headers=headers, json=left, timeout=30) as stream:
            assert next(stream.iter_lines()).startswith("data: ")
        path = f"/mesh/receipts/{stream.headers['x-request-id']}"
        wait_for("it is given up", lambda: place.ask(path).json()["outcome"] == "clientGone", 10)
