"""Mistakes of users, and servers that sleep, are down, lack something or die."""

import contextlib
import os
import select
import signal
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from federation import (
    CHAT,
    FORCED_CALL,
    MESSAGES,
    MODEL,
    NOTICE_SECONDS,
    RESPONSES,
    TOOLS,
    Federation,
    events,
    model,
    request,
    streamed_text,
)

from testkit.inference.server_stand_in import StandIn, report_the_crash
from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import dialled, wait_for
from testkit.real.programs import CONTEXT_TOKENS, SECONDS, UPSTREAM_MODEL, Vllm
from testkit.stand_ins.tcp_relay import Relay

RESUME = {"Mesh-Resume": "continue"}
USAGE = {"include_usage": True}


@pytest.fixture
def relay() -> Iterator[Relay]:
    relay = Relay("127.0.0.1")
    yield relay
    # A test may have closed it already.
    with contextlib.suppress(OSError):
        relay.close()


def test_an_idle_node_causes_no_generation(start: Callable, vllm: Vllm, relay: Relay):
    def counters() -> list[float]:
        return [vllm.metric(f"{name}_total") for name in ("prompt_tokens", "generation_tokens", "request_success")]

    vllm.wait_until_idle()
    before, relay.target_port = counters(), vllm.port
    mesh = start(b=model(f"http://127.0.0.1:{relay.port}"))
    wait_for("the server is probed", lambda: "chat" in mesh.card()["capabilities"], NOTICE_SECONDS)
    watched_from = relay.last_used
    wait_for("some rounds of polls", lambda: relay.last_used > watched_from + 3, NOTICE_SECONDS)
    assert counters() == before


@pytest.mark.parametrize("headers", [{}, RESUME], ids=["once", "resumable"])
def test_a_users_mistake_inside_a_stream_blames_nobody(start: Callable, vllm: Vllm, headers: dict):
    mesh = start(b=model(vllm.url))
    for _ in range(8):
        answer = mesh.infer(CHAT, request(CHAT, stream=True, logit_bias={"99999999": 1}), headers=headers)
        # Without a continuation the head may have been sent already, as vLLM itself has sent it.
        assert answer.status_code in ((400,) if headers else (200, 400)), answer.text
        assert "out-of-vocab" in answer.text and "mesh_upstream_failed" not in answer.text
    [candidate] = mesh.get(f"/mesh/route?model={MODEL}").json()["candidates"]
    assert candidate["excluded"] is None


@pytest.mark.parametrize("path, mistake", [
    (RESPONSES, {"logit_bias": {"99999999": 1}}),
    (MESSAGES, {"output_config": {"format": {"type": "json_schema", "schema": {"type": "nonsense"}}}}),
], ids=["responses", "messages"])
def test_a_users_mistake_that_looks_like_a_crash_blames_nobody(start: Callable, vllm: Vllm, path: str, mistake: dict):
    """vLLM breaks the connection of a Responses stream, and reports an `internal_error` in a Messages stream."""
    mesh = start(b=model(vllm.url))
    for _ in range(8):
        assert "error" in mesh.infer(path, request(path, stream=True, **mistake)).text
    [candidate] = mesh.get(f"/mesh/route?model={MODEL}").json()["candidates"]
    assert candidate["excluded"] is None


@pytest.mark.parametrize("context, path, body, status", [
    (None, MESSAGES, request(MESSAGES, 5000, service_tier="auto", stop_sequences=["e", "a", " "]), 200),
    (CONTEXT_TOKENS, CHAT, request(CHAT, text="tide " * 30_000), 400),
], ids=["unknown_context", "known_context"])
def test_a_site_that_is_down_changes_no_answer(start: Callable, vllm: Vllm, stub: Stub, relay: Relay,
                                               context: int | None, path: str, body: dict, status: int):
    stub.context, relay.target_port = context, stub.port
    mesh = start(b=model(vllm.url), c=model(f"http://127.0.0.1:{relay.port}", CHAT_MODEL))
    relay.close()
    wait_for("site c is down", lambda: mesh.states(mesh.node("a"), MODEL)["c"] != "running", NOTICE_SECONDS)
    answer = mesh.infer(path, body)
    assert answer.status_code == status, answer.text


def test_a_name_that_the_server_does_not_list(start: Callable, vllm: Vllm, stub: Stub, relay: Relay):
    # `meshnode up` waits until every model runs, so vLLM takes the place of a server that has the name.
    relay.target_port = stub.port
    mesh = start(b=model(f"http://127.0.0.1:{relay.port}", CHAT_MODEL))
    relay.target_port = vllm.port
    relay.cut()
    wait_for("the listed name is in the log", lambda: UPSTREAM_MODEL in mesh.node_log(mesh.node("b")), NOTICE_SECONDS)


def test_a_sleeping_server_gets_no_requests(start: Callable, vllm: Vllm):
    mesh = start(b=model(vllm.url))
    httpx.post(f"{vllm.url}/sleep?level=0", timeout=SECONDS).raise_for_status()
    try:
        wait_for("the sleep is noticed", lambda: mesh.states(mesh.node("a"), MODEL) != {"b": "running"}, NOTICE_SECONDS)
        assert mesh.infer(CHAT, request(CHAT)).status_code == 503
    finally:
        httpx.post(f"{vllm.url}/wake_up", timeout=SECONDS).raise_for_status()
    wait_for("it runs again", lambda: mesh.states(mesh.node("a"), MODEL) == {"b": "running"}, NOTICE_SECONDS)


def test_a_continuation_counts_tokens_and_not_events(start: Callable, vllm: Vllm, relay: Relay):
    relay.target_port = vllm.port
    mesh = start(b=model(vllm.url), c=model(f"http://127.0.0.1:{relay.port}"))
    body = request(CHAT, 24, stream=True, stream_interval=4, stream_options=USAGE)
    direct = vllm.post(CHAT, body)
    # A node prefers its own server, so the answer begins at c.
    answer = mesh.stream(CHAT, body, relay.cut, at="c", headers=RESUME, characters=20)
    assert ": continued at site b" in answer.text
    assert streamed_text(answer.text) == streamed_text(direct.text)
    usage, expected = events(answer.text)[-1]["usage"], events(direct.text)[-1]["usage"]
    assert (usage["prompt_tokens"], usage["completion_tokens"]) == (expected["prompt_tokens"], 24)


class SilencingRelay(Relay):
    """Does reliably what vLLM does at times after SIGTERM: closes its port, and leaves open requests silent."""

    is_silent = False

    def fall_silent(self) -> None:
        self.is_silent = True
        self._server.shutdown(socket.SHUT_RDWR)
        self._server.close()

    def _serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, dialled(("127.0.0.1", self.target_port)) as server:
            while True:
                source = select.select([client] if self.is_silent else [client, server], [], [])[0][0]
                part = source.recv(65536)
                # A new request on a kept connection finds it closed.
                if not part or (self.is_silent and source is client):
                    return
                if not self.is_silent:
                    (server if source is client else client).sendall(part)


def test_silent_requests_move_when_their_server_stops_listening(start: Callable, vllm: Vllm):
    relay = SilencingRelay("127.0.0.1")
    relay.target_port = vllm.port
    mesh = start(b=model(vllm.url), c=model(f"http://127.0.0.1:{relay.port}"))
    body = request(CHAT, 24, ignore_eos=True)
    vllm.wait_until_idle()
    with ThreadPoolExecutor(1) as pool:
        try:
            plain = pool.submit(mesh.infer, CHAT, body, at="c")
            wait_for("the request runs", lambda: vllm.metric("num_requests_running") == 1, SECONDS)
            streamed = mesh.stream(CHAT, body, relay.fall_silent, at="c", headers=RESUME, silent_seconds=NOTICE_SECONDS)
            answer = plain.result(NOTICE_SECONDS)
        finally:
            relay.cut()
    assert (answer.status_code, answer.headers["x-mesh-site"]) == (200, "b")
    assert ": continued at site b" in streamed.text
    assert streamed_text(streamed.text) == answer.json()["choices"][0]["message"]["content"]


@pytest.mark.further
@pytest.mark.parametrize("path", [CHAT, MESSAGES, RESPONSES])
def test_tools_go_to_the_site_that_has_a_parser(start: Callable, vllm: Vllm, plain_vllm: Vllm, path: str):
    mesh = start(b=model(vllm.url), c=model(plain_vllm.url))
    for entry in "ccaa":
        answer = mesh.infer(path, request(path, 1, tools=TOOLS[path]), at=entry)
        assert (answer.status_code, answer.headers.get("x-mesh-site")) == (200, "b"), answer.text
    # The same prompt again could follow its cache to b.
    without_tools = mesh.infer(path, request(path, 1, "Name a colour."), at="c")
    assert without_tools.headers["x-mesh-site"] == "c", without_tools.headers["x-mesh-route"]


@pytest.mark.further
def test_tools_where_no_site_has_a_parser(start: Callable, plain_vllm: Vllm):
    mesh = start(b=model(plain_vllm.url))
    answer = mesh.infer(CHAT, request(CHAT, tools=TOOLS[CHAT], structured_outputs=FORCED_CALL))
    assert answer.status_code == 400 and "tool" in answer.json()["error"]["message"]
    assert "tools" not in mesh.card()["capabilities"]


@pytest.mark.further
@pytest.mark.destructive
def test_after_sigterm_requests_move_to_another_site(start: Callable, vllm: Vllm, plain_vllm: Vllm):
    """vLLM either fails its open requests or leaves them silent, depending on which of its parts stops first."""
    mesh: Federation = start(b=model(vllm.url), c=model(plain_vllm.url))
    body, pid = request(CHAT, 48, ignore_eos=True), plain_vllm.pid
    direct = vllm.post(CHAT, body).json()
    pool = ThreadPoolExecutor(1)
    try:
        plain = pool.submit(mesh.infer, CHAT, body, at="c")
        wait_for("the request runs", lambda: plain_vllm.metric("num_requests_running") == 1, SECONDS)
        streamed = mesh.stream(CHAT, {**body, "stream_options": USAGE}, lambda: os.kill(pid, signal.SIGTERM), at="c",
                               headers=RESUME, silent_seconds=NOTICE_SECONDS)
        answer = plain.result(NOTICE_SECONDS)
    finally:
        pool.shutdown(wait=False)
    assert (answer.status_code, answer.headers["x-mesh-site"]) == (200, "b")
    assert ": continued at site b" in streamed.text
    assert streamed_text(streamed.text) == direct["choices"][0]["message"]["content"]
    assert events(streamed.text)[-1]["usage"]["completion_tokens"] == 48


@pytest.fixture
def spare() -> Iterator[StandIn]:
    """A second server for vLLM's pool. It is not ready yet."""
    with contextlib.closing(StandIn()) as server:
        server.cards[0]["id"] = UPSTREAM_MODEL
        server.is_ready = False
        yield server


def pool_of(vllm: Vllm, spare: StandIn) -> dict:
    backend = {"kind": "openai", "urls": [f"{vllm.url}/v1", spare.url], "upstreamModel": UPSTREAM_MODEL, "slots": 4}
    return {"id": MODEL, "backend": backend}


def test_requests_leave_an_engine_that_hangs_behind_a_passing_health_check(start: Callable, vllm: Vllm, spare: StandIn):
    mesh, engine = start(b=pool_of(vllm, spare)), vllm.engine_pid
    # From five measurements on, the node knows when a first token is late.
    for _ in range(6):
        assert "[DONE]" in mesh.infer(CHAT, request(CHAT, stream=True), at="b").text
    spare.is_ready = True
    wait_for("both servers are up", lambda: mesh.slots("b") == 8, SECONDS)
    os.kill(engine, signal.SIGSTOP)
    try:
        assert httpx.get(f"{vllm.url}/health").is_success
        asked = []

        def ask_until_ejected() -> bool:
            """The spare answers at once, so it may get all four."""
            with ThreadPoolExecutor(4) as pool:
                for text in "abcd":
                    asked.append(pool.submit(mesh.infer, CHAT, request(CHAT, text=text, stream=True), at="b"))
            return mesh.slots("b") == 4

        wait_for("vLLM is ejected", ask_until_ejected, SECONDS)
        assert {streamed_text(future.result().text) for future in asked} == {"One two"}
        wait_for("the log says so", lambda: "is ejected" in mesh.node_log(mesh.node("b")), SECONDS)
    finally:
        os.kill(engine, signal.SIGCONT)
    wait_for("vLLM is back", lambda: mesh.infer(CHAT, request(CHAT), at="b") and mesh.slots("b") == 8, SECONDS)


@pytest.mark.destructive
def test_an_engine_killed_in_mid_stream(start: Callable, vllm: Vllm, spare: StandIn):
    """One kill for all three dialects, since vLLM takes minutes to start again."""
    mesh, engine = start(b=pool_of(vllm, spare)), vllm.engine_pid
    paths = [CHAT, MESSAGES, RESPONSES]
    all_have_text = threading.Barrier(len(paths), lambda: os.kill(engine, signal.SIGKILL), SECONDS)
    with ThreadPoolExecutor(len(paths)) as pool:
        streams = list(pool.map(lambda path: mesh.stream(path, request(path, 1000), all_have_text.wait), paths))
    found = {path: {
        "typed error": "mesh_stream_interrupted" in str(events(stream.text)[-1]),
        "claims an end": any(end in stream.text for end in ("[DONE]", "message_stop", "response.completed")),
        "logs": [mesh.logged(stream, site)["outcome"].strip('":') for site in "ab"],
        "receipt": mesh.receipt(stream)["outcome"].partition(":")[0],
        "record": mesh.record(stream)["outcome"],
    } for path, stream in zip(paths, streams, strict=True)}
    right = {"typed error": True, "claims an end": False, "logs": ["interrupted"] * 2, "receipt": "interrupted",
             "record": "interrupted"}
    assert found == dict.fromkeys(paths, right), (found, [stream.text[-400:] for stream in streams])
    assert events(streams[0].text)[-1]["error"]["code"] == "upstream_error"

    # The node has noticed that death, so one more is enough to refuse the request.
    spare.script = lambda handler, _: report_the_crash(handler)
    spare.is_ready = True

    def send_again() -> httpx.Response | None:
        answer = mesh.infer(CHAT, {**request(CHAT, 1000), "stream": True})
        return answer if spare.generated else None
    again = wait_for("the spare server gets the request", send_again, SECONDS)
    assert again.status_code == 422 and len(spare.generated) == 1, again.text
