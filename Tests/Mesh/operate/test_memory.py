"""`limits.heldBodiesBytes` bounds a node's memory, and no user takes it all."""

import collections
import contextlib
import json
import pathlib
import re
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from testkit.clients import rawhttp
from testkit.clients.local_proxy import connected
from testkit.clients.user import User
from testkit.inference.server_stand_in import StandIn, completion
from testkit.processes import wait_for
from testkit.rigs.pair import CHAT, DIALECTS, MESSAGES, OTHER, RESPONSES, SECONDS, TOKENS, Pair, question

pytestmark = pytest.mark.timeout(400)

MIB = 1 << 20
BUDGET = 128 * MIB
HELD = "meshnode_held_bodies_bytes"


@pytest.fixture
def pair(tmp_path):
    server = StandIn()
    server.cards[0]["max_model_len"] = 1 << 30
    settings = {"limits": {"heldBodiesBytes": BUDGET}, "responses": {"store": True}, "health": {"timeoutSeconds": 60}}
    with Pair(tmp_path, settings, server=server, backend={"slots": 64},
              model={"capabilities": ["chat", "tools", "images"]}) as pair:
        yield pair


def memory(pid, name):
    return int(re.search(rf"{name}:\s+(\d+)", pathlib.Path(f"/proc/{pid}/status").read_text())[1]) * 1024


@contextlib.contextmanager
def growing_less_than(limit, *pids):
    before = {pid: memory(pid, "VmRSS") for pid in pids}
    yield
    assert max(memory(pid, "VmHWM") - before[pid] for pid in pids) < limit


def with_picture(path, size, **fields):
    data = "QUJD" * (size // 4)
    part = {CHAT: {"type": "image_url", "image_url": {"url": f"data:image/png;base64,{data}"}},
            MESSAGES: {"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": data}},
            RESPONSES: {"type": "input_image", "image_url": f"data:image/png;base64,{data}"}}[path]
    member = "input" if path == RESPONSES else "messages"
    return question(path, **{member: [{"role": "user", "content": [part]}]}, **fields)


def overload(pair, node, path, body, count):
    """Sends requests at once. The server answers when all have reached it or were refused."""
    content, refusals, before = json.dumps(body).encode(), [], len(pair.server.generated)
    released = threading.Event()

    def send(_):
        answer = node.post(path, content=content)
        if not answer.is_success:
            refusals.append(answer)
        return answer.status_code

    with (pair.scripted(lambda handler, _: released.wait(SECONDS) and handler.answer(200, completion())),
          ThreadPoolExecutor(count) as pool):
        statuses = pool.map(send, range(count))
        try:
            wait_for("all are placed", lambda: len(refusals) + len(pair.server.generated) - before >= count, SECONDS)
            pair.server.script = None
            assert node.post(CHAT, json=question(CHAT, "word " * 40_000), headers=OTHER).is_success
        finally:
            released.set()
        assert set(collections.Counter(statuses)) == {200, 503}
    assert all("limits.heldBodiesBytes" in answer.text and "retry-after" in answer.headers for answer in refusals)
    for client in (pair.entry, pair.serving):
        wait_for("all is released", lambda client=client: pair.metric(client, HELD) == 0, SECONDS)


@pytest.mark.parametrize("path", DIALECTS)
@pytest.mark.parametrize("site", ["entry", "serving"])
def test_large_requests(pair, path, site):
    with growing_less_than(BUDGET * 1.25, *(process.pid for process in pair.processes.values())):
        overload(pair, getattr(pair, site), path, with_picture(path, 12 * MIB), 16)


def test_requests_of_many_small_values(pair):
    tool = {"name": "f", "input_schema": {"type": "object", "properties": {"a": {"enum": [[]] * 150_000}}}}
    with growing_less_than(BUDGET * 1.25, pair.processes["serving"].pid), ThreadPoolExecutor(40) as pool:
        answers = list(pool.map(lambda _: pair.ask(MESSAGES, tools=[tool]), range(40)))
    assert {200} <= {answer.status_code for answer in answers} <= {200, 503}


@pytest.mark.parametrize("site", ["entry", "serving"])
def test_follow_ups_of_a_large_conversation(pair, site):
    first = pair.entry.post(RESPONSES, json=with_picture(RESPONSES, 8 * MIB, store=True)).json()["id"]
    with growing_less_than(BUDGET * 1.25, *(process.pid for process in pair.processes.values())):
        overload(pair, getattr(pair, site), RESPONSES, question(RESPONSES, previous_response_id=first), 40)


def test_announced_bytes_cost_nothing(pair):
    head = (f"POST {CHAT} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {TOKENS['user']}\r\n"
            f"Content-Length: {32 * MIB}\r\n\r\n").encode()
    with contextlib.ExitStack() as uploads:
        for _ in range(16):
            uploads.enter_context(rawhttp.connect(str(pair.entry.base_url))).sendall(head + b" " * 200_000)
        wait_for("they are charged", lambda: pair.metric(pair.entry, HELD) >= 16 * 200_000, SECONDS)
        assert pair.entry.post(CHAT, json=with_picture(CHAT, 20 * MIB)).is_success


def test_a_request_that_can_never_fit_gets_413(pair):
    tool = {"name": "f", "input_schema": {"enum": [[0] * 1000] * 8000}}
    answer = pair.serving.post(MESSAGES, content=json.dumps(question(MESSAGES, tools=[tool]), separators=(",", ":")))
    assert answer.status_code == 413 and "limits.heldBodiesBytes" in answer.text


def test_a_conversation_is_stored_once(pair, tmp_path):
    history = []
    for turn in range(60):
        history.append({"role": "user", "content": f"{turn} " + "word " * 2000})
        history += pair.entry.post(RESPONSES, json={"model": "m", "input": history, "store": True}).json()["output"]
    with contextlib.closing(sqlite3.connect(tmp_path / "entry-n1-state/responses.db")) as database:
        [size] = database.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size").fetchone()
    assert size < 2 * len(json.dumps(history))


@pytest.mark.parametrize("is_chunked", [False, True])
def test_connect_streams_an_upload(pair, tmp_path, is_chunked):
    user = User(tmp_path)
    user.environment["MESHNODE_TOKEN"] = TOKENS["user"]
    form = httpx.Request("POST", "http://a", data={"purpose": "user_data"}, files={"file": ("a", b"A" * 80 * MIB)})
    with (connected(user, "--node", str(pair.entry.base_url)) as local,
          growing_less_than(40 * MIB, local.status()["pid"])):
        answer = local.http.post("/v1/files", content=iter([form.read()]) if is_chunked else form.read(),
                                 headers={"Content-Type": form.headers["Content-Type"]})
        assert answer.json()["bytes"] == 80 * MIB
