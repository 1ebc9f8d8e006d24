"""A purge ends a user's requests, and nothing of theirs is left or stored afterwards."""

import concurrent.futures
import contextlib
import hashlib
import json
import socket
import threading

import httpx
import pytest

from testkit.clients.chat import bearer
from testkit.clients.open_webui import allowing, naming
from testkit.inference.server_stand_in import completion
from testkit.processes import wait_for
from testkit.rigs.lone_node import SECONDS, entry, lone_node
from testkit.rigs.nodes import TOKENS
from testkit.stand_ins.issuer_stub import IssuerStub

HOLDERS = ("ci", "owner", "webui", "Robot", "twin", "TWIN", "slow")


def token_of(name):
    return f"token-of-{name}-0123456789"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("purge")
    roles = dict.fromkeys(HOLDERS, "user") | {role: role for role in TOKENS}
    tokens = [
        {"name": name, "role": role, "sha256": hashlib.sha256(token_of(name).encode()).hexdigest()}
        for name, role in roles.items()
    ]
    with IssuerStub("lab.example") as issuer, lone_node(
        folder,
        tokens=tokens,
        responses={"store": True, "storeByDefault": True},
        endUsers=allowing(folder, "webui"),
        authentication={"issuers": [issuer.configuration("lab", usernameClaim="login")]},
    ) as node:
        model = entry(node.server)
        node.configure(models=[model | {"backend": model["backend"] | {"slots": 2}}])
        wait_for("the model runs", lambda: node.chat(TOKENS["user"]).is_success, SECONDS)
        node.issuer = issuer
        yield node


def headers_of(node, kind, name):
    """Lets a user of that kind in."""
    if kind == "person":
        return bearer(node.run("users", "add", name, "--key"))
    if kind == "key":
        return bearer(node.call(token_of(name), "/v1/keys", json={"name": "k"}).json()["key"])
    if kind == "login":
        return bearer(node.issuer.token(sub=f"sub-{name.encode().hex()}", login=name))
    if kind == "end user":
        return bearer(token_of("webui")) | naming(name)
    return bearer(token_of(name))


def respond(node, headers, text="Hello.", **fields):
    """On a connection of its own: a pool that threads share may close one that is in use."""
    body = {"model": "m", "input": text, **fields}
    return httpx.post(f"{node.api}/v1/responses", headers=headers, json=body, timeout=SECONDS, verify=False)


def purge(node, name):
    """Returns the stores that had something."""
    removed = node.call(TOKENS["operator"], "/mesh/purge", json={"user": name}).raise_for_status().json()["removed"]
    return {store for store, count in removed.items() if count}


def files_with(node, text):
    return [path.name for path in node.path.parent.glob("*-state/*.db*") if text.encode() in path.read_bytes()]


@contextlib.contextmanager
def holding_answers(node):
    gate = threading.Event()

    def script(handler, _):
        gate.wait()
        handler.answer(200, completion())

    node.server.script, node.server.generated = script, []
    with concurrent.futures.ThreadPoolExecutor() as pool:
        try:
            yield pool
        finally:
            node.server.script = None
            gate.set()


@pytest.mark.parametrize(
    ("kind", "name", "purged", "status_afterwards"),
    [
        ("person", "carol", "carol", 401),
        ("token", "ci", "ci", 200),
        ("token", "ci", "static:ci", 200),
        ("key", "owner", "owner", 401),
        ("login", "ada", "ada@lab.example", 200),
        ("end user", "ann", "ann@example.org via webui", 200),
    ],
)
def test_running_and_queued_requests_end(node, kind, name, purged, status_afterwards):
    headers = headers_of(node, kind, name)
    queued = 'meshnode_admission_waiting{model="m",priority="interactive"} 2\n'
    with holding_answers(node) as pool:
        others = pool.submit(respond, node, headers_of(node, "end user", "bo"))
        wait_for("another user's request runs", lambda: node.server.generated, SECONDS)
        own = [pool.submit(respond, node, headers | more, "My diary")
               for more in ({}, {}, {"Idempotency-Key": purged})]
        wait_for("one runs and two wait", lambda: queued in node.metrics(), SECONDS)
        purge(node, purged)
        assert [request.result(SECONDS).json()["error"]["code"] for request in own] == ["user_blocked"] * 3
    assert others.result().status_code == 200
    assert (files_with(node, "My diary"), purge(node, purged)) == ([], set())
    assert node.read("/mesh/blocks")["blocks"] == []
    assert respond(node, headers).status_code == status_afterwards


def test_a_request_whose_body_is_on_its_way_ends(node):
    body = json.dumps({"model": "m", "input": "My letter"}).encode()
    head = (
        f"POST /v1/responses HTTP/1.1\r\nHost: node\r\nAuthorization: Bearer {token_of('slow')}\r\n"
        f"Content-Length: {len(body)}\r\nExpect: 100-continue\r\n\r\n"
    )
    with contextlib.ExitStack() as stack:
        address = (node.client.base_url.host, node.client.base_url.port)
        late, stalled = (stack.enter_context(socket.create_connection(address, SECONDS)) for _ in range(2))
        for connection in (late, stalled):
            connection.sendall(head.encode())
            assert b" 100 " in connection.recv(4096)
        purged = stack.enter_context(concurrent.futures.ThreadPoolExecutor()).submit(purge, node, "slow")
        wait_for("the purge has begun", lambda: node.call(token_of("slow"), "/v1/models").status_code == 403, SECONDS)
        late.sendall(body)
        assert b" 200 " not in late.recv(4096)
        purged.result()
        assert b" 200 " not in stalled.recv(4096)
    assert (files_with(node, "My letter"), purge(node, "slow")) == ([], set())


def test_a_background_response_ends(node):
    headers = headers_of(node, "person", "dave")
    with holding_answers(node):
        respond(node, headers, "My plan", background=True).raise_for_status()
        wait_for("it runs", lambda: node.server.generated, SECONDS)
        assert "batches" in purge(node, "dave")
    respond(node, bearer(TOKENS["user"])).raise_for_status()
    assert (files_with(node, "My plan"), purge(node, "dave")) == ([], set())


def test_nothing_is_left_of_a_person_who_keeps_sending(node):
    def keep_sending(headers, answered, is_background):
        while (status := respond(node, headers, "My notes", background=is_background).status_code) not in (401, 403):
            if status == 200:
                answered.set()

    names = [f"busy{number}" for number in range(6)]
    for name in names:
        headers = headers_of(node, "person", name)
        answered = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(4) as pool:
            senders = [pool.submit(keep_sending, headers, answered, number > 0) for number in range(4)]
            answered.wait(SECONDS)
            assert "users" in purge(node, name)
        assert answered.is_set() and not any(sender.exception() for sender in senders)
    assert (files_with(node, "My notes"), [purge(node, name) for name in names]) == ([], [set()] * len(names))


def test_operators_can_purge_themselves(node):
    respond(node, bearer(TOKENS["operator"])).raise_for_status()
    assert "responses" in purge(node, "operator")


def leave_data(node, headers):
    respond(node, headers | {"Idempotency-Key": "1"}).raise_for_status()
    respond(node, headers, model="unknown")
    upload = {"files": {"file": ("t.csv", "a\n")}, "data": {"purpose": "user_data"}}
    node.client.post("/v1/files", headers=headers, **upload).raise_for_status()


RECORDS = {"accounts", "answersForRetries", "provenance", "receipts"}
STORES = RECORDS | {"failedRequests", "files", "responses"}


@pytest.mark.parametrize(
    ("kind", "name", "typed", "stores"),
    [
        ("person", "Bob", "Bob", STORES | {"users", "apiKeys"}),
        ("key", "Robot", "rOBOT", STORES | {"apiKeys"}),
        ("login", "Grace", "grace@LAB.example", STORES | {"names"}),
        ("login", "Émile", "émile@lab.example", STORES | {"names"}),
        ("end user", "Cy", "cy@Example.org via WebUI", RECORDS | {"names"}),
    ],
)
def test_letter_case_does_not_matter(node, kind, name, typed, stores):
    leave_data(node, headers_of(node, kind, name))
    assert purge(node, typed) >= stores


def test_tokens_that_differ_only_in_letter_case_are_two_users(node):
    for name in ("twin", "TWIN"):
        leave_data(node, bearer(token_of(name)))
    refused = node.call(TOKENS["operator"], "/mesh/purge", json={"user": "Twin"})
    assert refused.status_code == 409 and "TWIN or twin" in refused.text
    assert purge(node, "twin") == purge(node, "TWIN") == STORES
