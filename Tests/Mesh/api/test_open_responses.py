"""Translated answers: valid by Open Responses, and with tool calls that clients and strict servers can use."""

import json

import openai.types.responses
import pytest

from testkit.contracts.open_responses import check_events, check_response
from testkit.inference.server_stand_in import CRASH, USAGE, chunk, completion
from testkit.processes import wait_for
from testkit.rigs.pair import MESSAGES, RESPONSES, SECONDS, Pair, events_of, question

TOOL = {"type": "function", "name": "read"}
USER = {"role": "user", "content": "Read."}
LOGPROBS = {"content": [{"token": "Hi", "logprob": -0.5, "bytes": None}]}


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with Pair(tmp_path_factory.mktemp("open"), {"responses": {"store": True}}) as pair:
        yield pair


def calling(arguments="{}", call_id="read:0"):
    return {"tool_calls": [{"index": 0, "id": call_id, "function": {"name": "read", "arguments": arguments}}]}


def saying(message, finish="stop", **more):
    def script(handler, body):
        choice = {"index": 0, "finish_reason": finish, **more}
        if body.get("stream"):
            handler.events([{"choices": [{**choice, "delta": message}]}, {"choices": [], "usage": USAGE}, "[DONE]"])
        else:
            handler.answer(200, completion(choices=[{**choice, "message": message}]))

    return script


@pytest.mark.parametrize(
    ("fields", "script"),
    [
        ({}, None),
        ({"presence_penalty": 0.5, "text": {"verbosity": "low"}, "store": True}, saying({"content": "A"}, "length")),
        ({"tools": [TOOL], "tool_choice": {"type": "allowed_tools", "tools": [TOOL]}}, saying(calling(), "tool_calls")),
        ({"text": {"format": {"type": "json_schema", "name": "a", "schema": {}}}}, saying({"refusal": "No."})),
        ({}, saying({"reasoning": "Hm.", "content": "A"})),
        ({"reasoning": {"summary": "auto"}, "include": ["reasoning.encrypted_content"]}, saying({"reasoning": "Hm."})),
        ({"top_logprobs": 1}, saying({"content": "Hi"}, logprobs=LOGPROBS)),
    ],
)
def test_a_response_and_its_events_are_valid(pair, fields, script):
    with pair.scripted(script):
        whole = pair.entry.post(RESPONSES, json=question(RESPONSES) | fields).raise_for_status()
        streamed = pair.entry.post(RESPONSES, json=question(RESPONSES, stream=True) | fields).raise_for_status()
    check_response(whole.json())
    check_events(events_of(streamed.text))
    openai.types.responses.Response.model_validate(whole.json())
    assert (whole.json()["temperature"], whole.json()["presence_penalty"]) == (1, fields.get("presence_penalty", 0))
    assert '"encrypted_content":null' not in whole.text + streamed.text and '"verbosity":null' not in whole.text


def test_failed_and_background_responses_are_valid(pair):
    queued = pair.ask(RESPONSES, background=True, tools=[TOOL]).json()
    check_response(queued)
    path = f"{RESPONSES}/{queued['id']}"
    wait_for("it has ended", lambda: pair.entry.get(path).json()["status"] == "completed", SECONDS)
    check_response(pair.entry.get(path).json())
    for events in ([chunk("One"), CRASH], [chunk("One")]):
        with pair.scripted(lambda handler, _, events=events: handler.events(events)):
            received = events_of(pair.ask(RESPONSES, stream=True).text)
        assert received[-1]["type"] == "response.failed"
        check_events(received)


def call(call_id):
    return {"type": "function_call", "call_id": call_id, "name": "read", "arguments": "{}"}


def result(call_id):
    return {"type": "function_call_output", "call_id": call_id, "output": "text"}


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("earlier", ["réad:0", "other"])
def test_a_call_keeps_its_id_unless_the_conversation_has_it(pair, stream, earlier):
    used = {"role": "assistant", "content": [{"type": "tool_use", "id": earlier, "name": "read", "input": {}}]}
    answered = {"role": "user", "content": [{"type": "tool_result", "tool_use_id": earlier}]}
    histories = {
        MESSAGES: {"messages": [USER, used, answered], "max_tokens": 99},
        RESPONSES: {"input": [USER, call(earlier), result(earlier)]},
    }
    for path, history in histories.items():
        with pair.scripted(saying(calling(call_id="réad:0"), "tool_calls")):
            answer = pair.entry.post(path, content=json.dumps({"model": "m", "stream": stream, **history}))
        assert ("ad:0" in answer.raise_for_status().text) == (earlier == "other")


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize(("arguments", "spare", "is_cut"), [('{"a":"}', 0, True), ("{}", 0, False), ("{", 9, False)])
def test_half_a_call_at_the_limit_is_reported_as_cut(pair, stream, arguments, spare, is_cut):
    limit = USAGE["completion_tokens"] + spare
    with pair.scripted(saying(calling(arguments), "tool_calls")):
        message = pair.ask(MESSAGES, stream=stream, max_tokens=limit).raise_for_status()
        response = pair.ask(RESPONSES, stream=stream, max_output_tokens=limit).raise_for_status()
    assert ('"stop_reason":"max_tokens"' in message.text) == ('"status":"incomplete"' in response.text) == is_cut


REMARK = {"role": "assistant", "content": "And:"}
THOUGHT = {"type": "reasoning", "summary": [{"type": "summary_text", "text": "Hm."}]}


@pytest.mark.parametrize(
    ("items", "roles"),
    [
        ([call("a"), REMARK, call("b"), REMARK, result("a"), result("b")], "assistant tool tool"),
        ([call("a"), THOUGHT, call("b"), result("b"), result("a")], "assistant tool tool"),
        ([call("a"), call("b"), result("a"), USER, result("b")], "assistant tool tool user"),
        ([call("a"), USER, call("b"), result("a"), result("b")], "assistant tool user assistant tool"),
        ([call("a"), result("a"), call("a"), USER, result("a")], "assistant tool assistant tool user"),
        ([call("a"), call("b"), result("a"), call("c"), result("b"), result("c")], "assistant tool tool tool"),
        ([call("unanswered"), USER, REMARK, USER], "assistant user assistant user"),
    ],
)
def test_results_follow_their_calls_directly(pair, items, roles):
    pair.ask(RESPONSES, input=[USER, *items]).raise_for_status()
    sent = pair.server.generated[-1]["messages"]
    assert [message["role"] for message in sent[1:]] == roles.split()
    assert json.dumps(sent).count("And:") == items.count(REMARK)
