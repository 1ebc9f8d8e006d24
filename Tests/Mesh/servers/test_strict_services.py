"""Services that write their answers, or want their requests, otherwise than inference servers."""

import json
import re

import pytest

from testkit.inference.server_stand_in import CONTEXT_TOKENS, USAGE, chunk, completion
from testkit.rigs.lone_node import entry, lone_node
from testkit.rigs.paid_service import CHAT, MESSAGES, RESPONSES, TOKEN_LIMIT, WAYS, ask, paid_sites
from testkit.rigs.pair import events_of

THOUGHT = {"type": "thinking", "thinking": [{"type": "text", "text": "Let me see."}]}
TRANSLATED_WAYS = [way for way in WAYS if way[0] != CHAT]
CALL_ID = "chatcmpl-tool-9f1c2b7e"
USER = {"role": "user", "content": "Read a."}
#: A conversation with a thought and a tool call, in each API.
HISTORY = {
    CHAT: {
        "messages": [
            USER,
            {
                "role": "assistant",
                "reasoning_content": "Hm.",
                "tool_calls": [{"id": CALL_ID, "type": "function", "function": {"name": "f", "arguments": "{}"}}],
            },
            {"role": "tool", "tool_call_id": CALL_ID, "content": "text"},
        ]
    },
    MESSAGES: {
        "messages": [
            USER,
            {
                "role": "assistant",
                "content": [
                    {"type": "thinking", "thinking": "Hm.", "signature": ""},
                    {"type": "tool_use", "id": CALL_ID, "name": "f", "input": {}},
                ],
            },
            {"role": "user", "content": [{"type": "tool_result", "tool_use_id": CALL_ID, "content": "text"}]},
        ]
    },
    RESPONSES: {
        "input": [
            USER,
            {"type": "reasoning", "summary": [{"type": "summary_text", "text": "Hm."}]},
            {"type": "function_call", "call_id": CALL_ID, "name": "f", "arguments": "{}"},
            {"type": "function_call_output", "call_id": CALL_ID, "output": "text"},
        ]
    },
}


@pytest.fixture
def sites(tmp_path):
    with paid_sites(tmp_path) as running:
        yield running


def in_parts(*parts):
    def script(handler, body):
        if body.get("stream"):
            handler.events([chunk(list(parts)), chunk(" guilty.", "stop"), {"choices": [], "usage": USAGE}, "[DONE]"])
        else:
            message = {"content": [*parts, {"type": "text", "text": " guilty."}]}
            handler.answer(200, completion(choices=[{"message": message, "finish_reason": "stop"}]))

    return script


def answer_text(answer, api, stream):
    if api == MESSAGES and stream:
        return "".join(event.get("delta", {}).get("text", "") for event in events_of(answer.text))
    if api == MESSAGES:
        return answer.json()["content"][-1]["text"]
    response = events_of(answer.text)[-1]["response"] if stream else answer.json()
    return response["output"][-1]["content"][0]["text"]


def test_text_in_parts_arrives_whole(sites):
    sites.service.script = in_parts(THOUGHT, {"type": "text", "text": "Not"})
    for api, stream in TRANSLATED_WAYS:
        answer = ask(sites.a, api, stream)
        assert answer_text(answer, api, stream) == "Not guilty." and "Let me see." in answer.text


def test_an_unknown_part_is_an_error(sites):
    sites.service.script = in_parts({"type": "audio", "audio": "AAAA"})
    for api, stream in TRANSLATED_WAYS:
        answer = ask(sites.a, api, stream)
        assert (answer.is_server_error or "response.failed" in answer.text) and "cannot carry" in answer.text, (
            answer.text
        )
    assert "AAAA" in ask(sites.a, CHAT, False).text


def objection(body):
    """The words of OpenAI, Groq, Mistral and Gemini."""
    calls = [call for message in body["messages"] for call in message.get("tool_calls", [])]
    if "max_tokens" in body:
        return "Unsupported parameter: 'max_tokens' is not supported. Use 'max_completion_tokens' instead."
    if any("reasoning_content" in message for message in body["messages"]):
        return "'messages.1' : property 'reasoning_content' is unsupported"
    if "stream_options" in body:
        return "stream_options: Extra inputs are not permitted"
    if not all(re.fullmatch("[a-zA-Z0-9]{9}", call["id"]) for call in calls):
        return "Tool call id was wrong but must be a-z, A-Z, 0-9, with a length of 9."
    if "thought_signature" not in json.dumps(calls):
        return "Function call is missing a thought_signature in functionCall parts."
    return None


def strictly(handler, body):
    if message := objection(body):
        handler.refuse(400, message)
    elif body.get("stream"):
        handler.events([chunk("Done.", "stop"), "[DONE]"])
    else:
        handler.answer(200, completion())


@pytest.mark.parametrize("api", [CHAT, MESSAGES, RESPONSES])
def test_what_a_service_refuses_is_rewritten_and_remembered(sites, api):
    sites.service.script = strictly
    assert "Done." in ask(sites.b, api, True, **HISTORY[api]).text
    for node in (sites.a, sites.b):
        for later_api, stream in WAYS:
            sites.service.generated.clear()
            assert ask(node, later_api, stream, **HISTORY[later_api]).status_code == 200
            [sent] = sites.service.generated
            assert sent["max_completion_tokens"] == TOKEN_LIMIT
            assert sent["messages"][1]["tool_calls"][0]["id"] == sent["messages"][2]["tool_call_id"]


def test_a_malformed_field_teaches_the_node_nothing(sites):
    sites.service.script = lambda handler, _: handler.refuse(400, "reasoning_content must be a string")
    ask(sites.b, CHAT, False, messages=[USER, {"role": "assistant", "content": "A", "reasoning_content": 1}, USER])
    assert [body["messages"][1]["reasoning_content"] for body in sites.service.generated] == [1]


def test_a_limit_is_not_dropped_for_unknown_words(sites):
    sites.service.script = lambda handler, _: handler.refuse(400, "What is max_tokens?")
    assert ask(sites.a, MESSAGES, False).status_code == 400
    assert [body["max_tokens"] for body in sites.service.generated] == [TOKEN_LIMIT]


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("request (5012 tokens) exceeds the available context size (512 tokens)", "context_length_exceeded"),
        ("words of a later version", "words of a later version"),
    ],
)
def test_ollama_cuts_no_prompt_whatever_its_words(tmp_path, words, expected):
    with lone_node(tmp_path, "ollama") as node:
        node.server.overflow_message = words
        node.await_state("running")
        answer = node.ask("a " * (CONTEXT_TOKENS + 1))
        assert answer.status_code == 400 and expected in answer.text and not node.server.generated


SIGNATURE = {"google": {"thought_signature": "Cv+/QAdHtim9pZ25hdHVyZQ=="}}


def call_with_signature(handler, body):
    function = {"name": "f", "arguments": "{}"}
    message = {"tool_calls": [{"index": 0, "id": "c1", "function": function, "extra_content": SIGNATURE}]}
    if body.get("stream"):
        handler.events([{"choices": [{"index": 0, "delta": message, "finish_reason": "tool_calls"}]}, "[DONE]"])
    else:
        handler.answer(200, completion(choices=[{"message": message, "finish_reason": "tool_calls"}]))


def test_a_calls_signature_returns_in_the_next_turn(sites):
    sites.service.script = call_with_signature
    for api, stream in TRANSLATED_WAYS:
        call_id = re.search(r'"(c1[A-Za-z0-9_-]*)"', ask(sites.a, api, stream).text)[1]
        ask(sites.a, api, stream, **json.loads(json.dumps(HISTORY[api]).replace(CALL_ID, call_id)))
        _, turn, result = sites.service.generated[-1]["messages"]
        assert turn["tool_calls"][0]["extra_content"] == SIGNATURE
        assert turn["tool_calls"][0]["id"] == result["tool_call_id"] == "c1"


def test_a_model_that_has_only_the_responses_route_gets_responses(sites):
    def script(handler, body):
        if handler.path == CHAT:
            handler.refuse(404, "This model is only supported in v1/responses and not in v1/chat/completions.")
        elif body["input"] == "wrong":
            handler.refuse(400, "The input is wrong.")
        else:
            handler.answer(200, {"id": "resp_1", "object": "response", "status": "completed", "output": ["native"]})

    sites.service.routes.add(RESPONSES)
    sites.service.script = script
    for node in (sites.a, sites.b):
        assert "native" in ask(node, RESPONSES, False).text
    assert "The input is wrong." in ask(sites.a, RESPONSES, False, input="wrong").text
    assert ["input" in body for body in sites.service.generated] == [False, True, True, True]


def cache_findings(node):
    return [finding["what"] for finding in node.read("/mesh/health")["findings"] if finding["name"] == "cache"]


def test_a_salt_that_is_refused_is_dropped_with_a_finding(tmp_path):
    def script(handler, body):
        if "cache_salt" in body or "wrong" in body:
            handler.refuse(400, f"cannot take {json.dumps(body)}")
        else:
            handler.answer(200, completion())

    with lone_node(tmp_path) as node:
        node.server.script = script
        node.await_state("running")
        assert node.ask(wrong=True).status_code == 400 and not cache_findings(node)
        node.server.generated.clear()
        assert node.ask().is_success and node.ask().is_success
        assert ["cache_salt" in body for body in node.server.generated] == [True, False, False]
        [finding] = cache_findings(node)
        assert "share the prompt cache of m" in finding


def test_a_private_cache_that_the_server_lacks_is_a_finding(tmp_path):
    with lone_node(tmp_path, "ollama") as node:
        node.await_state("running")
        assert not cache_findings(node)
        node.configure(models=[entry(node.server, promptCache="user")])
        assert cache_findings(node)
