"""No stream is silent. The server goes on only when the client has had what the test expects."""

import contextlib
import itertools
import threading

import openai
import pytest

from testkit.clients.local_proxy import connected
from testkit.clients.user import User
from testkit.contracts.open_responses import check_events
from testkit.inference.server_stand_in import MISTAKE, USAGE, chunk
from testkit.processes import wait_for
from testkit.rigs.pair import CHAT, DIALECTS, MESSAGES, RESPONSES, SECONDS, TOKENS, Pair, events_of, question

END = [chunk("!", "stop"), {"choices": [], "usage": USAGE}, "[DONE]"]
LAST = {CHAT: "[DONE]", MESSAGES: "message_stop", RESPONSES: "response.completed"}


def pair_with_one_slot(directory, queue_seconds):
    return Pair(directory, {"timeouts": {"streamKeepAliveSeconds": 0.1}}, backend={"slots": 1},
                model={"admission": {"queueSeconds": queue_seconds}, "capabilities": ["chat", "tools", "speech"]})


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with pair_with_one_slot(tmp_path_factory.mktemp("alive"), queue_seconds=1) as pair:
        yield pair


@pytest.fixture(scope="module")
def clients(pair, tmp_path_factory):
    user = User(tmp_path_factory.mktemp("home"))
    user.environment["MESHNODE_TOKEN"] = TOKENS["user"]
    with connected(user, "--node", str(pair.entry.base_url)) as local:
        yield {"entry": pair.entry, "serving": pair.serving, "connect": local.http}


def rest_after_keep_alives(answer, released):
    lines = answer.iter_lines()
    keep_alives = (line for line in lines if line.startswith(":") or line == "event: ping")
    assert len(list(itertools.islice(keep_alives, 3))) == 3
    released.set()
    return "\n".join(lines)


def call(index, **function):
    delta = {"tool_calls": [{"index": index, "id": f"call_{index}", "function": function}]}
    return {"choices": [{"index": 0, "delta": delta}]}


@pytest.mark.parametrize("path", DIALECTS)
@pytest.mark.parametrize("way", ["entry", "serving", "connect"])
@pytest.mark.parametrize("silence", ["before the head", "before the first token", "between tokens"])
def test_a_silent_server(pair, clients, path, way, silence):
    released = threading.Event()

    def events():
        if silence == "between tokens":
            yield chunk("One")
        released.wait(SECONDS)
        yield from END

    def answer(handler, _):
        if silence == "before the head":
            released.wait(SECONDS)
        handler.events(events())

    with pair.scripted(answer), clients[way].stream("POST", path, json=question(path, stream=True)) as response:
        assert response.headers["x-mesh-site"] == "serving"
        assert LAST[path] in rest_after_keep_alives(response, released)


def test_while_the_node_holds_a_second_call_back(pair):
    released = threading.Event()

    def events():
        yield call(0, name="f", arguments='{"a":')
        yield call(1, name="f", arguments='{"b":"')
        while not released.wait(0.01):
            yield call(1, arguments="x")
        yield from [call(0, arguments="1}"), call(1, arguments='"}'), *END]

    with (pair.scripted(lambda handler, _: handler.events(events())),
          pair.entry.stream("POST", MESSAGES, json=question(MESSAGES, stream=True)) as response):
        assert "call_1" in rest_after_keep_alives(response, released)


@pytest.mark.parametrize("path", DIALECTS)
def test_a_late_refusal_is_the_last_event(pair, path):
    released = threading.Event()
    with (pair.scripted(lambda handler, _: released.wait(SECONDS) and handler.answer(400, MISTAKE)),
          pair.entry.stream("POST", path, json=question(path, stream=True)) as response):
        last = events_of(rest_after_keep_alives(response, released))[-1]
    assert "logit_bias" in last.get("response", last)["error"]["message"]


@pytest.mark.parametrize("way", ["entry", "serving"])
def test_a_queued_stream_gets_its_real_status(pair, clients, way):
    released = threading.Event()
    with (pair.scripted(lambda handler, _: released.wait(SECONDS) and handler.events(END)),
          pair.entry.stream("POST", CHAT, json=question(CHAT, stream=True)) as first):
        assert clients[way].post(CHAT, json=question(CHAT, stream=True)).status_code == 503
        assert "[DONE]" in rest_after_keep_alives(first, released)


def test_a_stream_is_kept_alive_once_it_leaves_the_queue(tmp_path):
    first, second = threading.Event(), threading.Event()
    turns = iter([first, second])
    with (pair_with_one_slot(tmp_path, queue_seconds=SECONDS) as pair,
          pair.scripted(lambda handler, _: next(turns).wait(SECONDS) and handler.events(END)),
          contextlib.ExitStack() as streams):
        streams.enter_context(pair.entry.stream("POST", CHAT, json=question(CHAT, stream=True)))

        def release_when_queued():
            wait_for("it is queued", lambda: pair.metric(pair.serving, "meshnode_admission_waiting") == 1, SECONDS)
            first.set()

        threading.Thread(target=release_when_queued, daemon=True).start()
        queued = streams.enter_context(pair.entry.stream("POST", CHAT, json=question(CHAT, stream=True)))
        assert queued.status_code == 200, queued.read()
        assert "[DONE]" in rest_after_keep_alives(queued, second)


@pytest.mark.parametrize("way", ["entry", "connect"])
def test_audio_is_passed_on_as_it_is_made(pair, clients, way):
    heard = threading.Event()

    def sound():
        yield b"first"
        yield b"second" if heard.wait(SECONDS / 2) else b"unheard"

    with (pair.scripted(lambda handler, _: handler.chunks("audio/pcm", sound())),
          clients[way].stream("POST", "/v1/audio/speech", json={"model": "m", "input": "Hi.", "voice": "v"}) as answer):
        pieces = answer.iter_raw()
        assert next(pieces) == b"first"
        heard.set()
        assert b"".join(pieces) == b"second"


@pytest.mark.parametrize("path", DIALECTS)
def test_a_large_event_passes_connect_and_is_made_once(pair, clients, path):
    before, text = len(pair.server.generated), "x" * 3_000_000
    with pair.scripted(lambda handler, _: handler.events([chunk(text), *END])):
        answer = clients["connect"].post(path, json=question(path, stream=True))
    assert text in answer.text and LAST[path] in answer.text and len(pair.server.generated) == before + 1


@pytest.mark.parametrize("way", ["entry", "serving"])
def test_the_silences_of_a_response_have_events_that_change_nothing(pair, clients, way):
    heard = threading.Semaphore(0)
    empty_call = call(0, name="f", arguments="")

    def events():
        for event in (chunk("One"), empty_call, call(0, arguments="{}")):
            heard.acquire(timeout=SECONDS)
            yield event
        yield from (chunk("", "tool_calls"), *END[1:])

    awaited = ["response.in_progress", "response.output_text.delta", "response.function_call_arguments.delta"]
    seen = []
    client = openai.OpenAI(base_url=str(clients[way].base_url.join("/v1")), api_key=TOKENS["user"])
    with pair.scripted(lambda handler, _: handler.events(events())), client.responses.stream(
        model="m", input="Hi.", temperature=0.5
    ) as stream:
        for event in stream:
            seen.append(event.to_dict(mode="json", warnings=False))
            if [event.type] == awaited[:1] and not getattr(event, "delta", ""):
                awaited.pop(0)
                heard.release()
        final = stream.get_final_response()
    assert not awaited and final.output_text == "One" and final.output[1].arguments == "{}"
    assert [event["type"] for event in seen].count("response.created") == 1
    responses = [event["response"] for event in seen if "response" in event]
    assert {(response["id"], response["temperature"]) for response in responses} == {(final.id, 0.5)}
    # The SDK has made floats of these.
    for response in responses:
        response.update({name: int(response[name] or 0) for name in ("created_at", "completed_at")})
    check_events(seen)
