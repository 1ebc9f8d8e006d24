"""What agents need from one turn to the next: the error that makes them compact, their thoughts, stored responses."""

import json

import anthropic
import openai
import pytest

from testkit.inference.server_stand_in import CONTEXT_TOKENS, USAGE, chunk, completion
from testkit.rigs.pair import CHAT, DIALECTS, MESSAGES, OTHER, RESPONSES, TOKENS, Pair, events_of

WORDS = {CHAT: "maximum context length", MESSAGES: "prompt is too long", RESPONSES: "exceeds the context window"}
OVERFLOW = {"error": {"code": 400, "type": "exceed_context_size_error",
                      "message": "request (2100 tokens) exceeds the available context size (2048 tokens)"}}
THOUGHT = "Zwölf \"mal\" zwei."


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    settings = {"responses": {"store": True, "storeByDefault": True}}
    with Pair(tmp_path_factory.mktemp("turns"), at_entry=settings) as pair:
        yield pair


def thinks(handler, body):
    if not body.get("stream"):
        message = {"role": "assistant", "reasoning": THOUGHT, "content": "24"}
        return handler.answer(200, completion(choices=[{"index": 0, "message": message, "finish_reason": "stop"}]))
    thoughts = [{"choices": [{"index": 0, "delta": {"reasoning": piece}}]} for piece in (THOUGHT[:4], THOUGHT[4:])]
    handler.events([*thoughts, chunk("24", "stop"), {"choices": [], "usage": USAGE}, "[DONE]"])


def earlier_turn(pair):
    [turn] = [message for message in pair.server.generated[-1]["messages"] if message["role"] == "assistant"]
    return turn["reasoning"], turn["content"]


@pytest.mark.parametrize("path", DIALECTS)
@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("noticed_by", ["node", "status", "status 500", "first event"])
def test_an_overflow_has_the_dialects_code_and_words(pair, path, stream, noticed_by):
    def refuse(handler, _):
        if noticed_by == "first event" and stream:
            return handler.events([OVERFLOW, "[DONE]"])
        handler.answer(500 if noticed_by == "status 500" else 400, OVERFLOW)

    with pair.scripted(None if noticed_by == "node" else refuse):
        answer = pair.ask(path, "word " * 20 * CONTEXT_TOKENS if noticed_by == "node" else "Hello.", stream=stream)
    if path == RESPONSES and stream:
        # Codex compacts only after this event.
        last = events_of(answer.text)[-1]
        assert last["type"] == "response.failed"
        error = last["response"]["error"]
    else:
        assert answer.status_code == 400, answer.text
        error = answer.json()["error"]
    assert error["code"] == "context_length_exceeded" and WORDS[path] in error["message"]


@pytest.mark.parametrize("path", DIALECTS)
def test_an_overflow_after_the_first_token_has_them_too(pair, path):
    with pair.scripted(lambda handler, _: handler.events([chunk("One"), OVERFLOW, "[DONE]"])):
        last = json.dumps(events_of(pair.ask(path, stream=True).text)[-1])
    assert '"code": "context_length_exceeded"' in last and WORDS[path] in last


@pytest.mark.parametrize(("path", "fields", "is_on"), [
    (MESSAGES, {"thinking": {"type": "enabled", "budget_tokens": 1024}}, True),
    (MESSAGES, {"thinking": {"type": "adaptive"}}, True),
    (MESSAGES, {"thinking": {"type": "disabled"}}, False),
    (RESPONSES, {"reasoning": {"effort": "low"}}, True),
    (RESPONSES, {"reasoning": {"summary": "auto"}}, True),
    (RESPONSES, {"reasoning": {"effort": "none"}}, False),
    (RESPONSES, {}, None),
])
def test_thinking_is_switched(pair, path, fields, is_on):
    pair.ask(path, **fields).raise_for_status()
    assert pair.server.generated[-1].get("chat_template_kwargs", {}).get("enable_thinking") is is_on


@pytest.mark.parametrize("display", ["summarized", "omitted"])
def test_a_thinking_block_survives_the_turn(pair, display):
    client = anthropic.Anthropic(base_url=str(pair.entry.base_url), api_key=TOKENS["user"], max_retries=0)
    first = [{"role": "user", "content": "12 * 2?"}]
    options = {"model": "m", "max_tokens": 8, "extra_body": {"thinking": {"type": "adaptive", "display": display}}}
    with pair.scripted(thinks), client.messages.stream(messages=first, **options) as stream:
        content = stream.get_final_message().content
    assert content[0].thinking == (THOUGHT if display == "summarized" else "")
    turn = {"role": "assistant", "content": [block.to_dict() for block in content]}
    client.messages.create(messages=[*first, turn, {"role": "user", "content": "And then?"}], **options)
    assert earlier_turn(pair) == (THOUGHT, "24")


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("kept", ["content", "summary", "encrypted_content", "reference", "previous_response_id"])
def test_a_reasoning_item_survives_the_turn(pair, kept, stream):
    client = openai.OpenAI(base_url=f"{pair.entry.base_url}/v1", api_key=TOKENS["user"], max_retries=0)
    first = [{"role": "user", "content": "12 * 2?"}]
    options = {"model": "m", "input": first, "reasoning": {"summary": "auto"},
               "include": ["reasoning.encrypted_content"]}
    with pair.scripted(thinks):
        if stream:
            with client.responses.stream(**options) as events:
                response = events.get_final_response()
        else:
            response = client.responses.create(**options)
    thought, answer = (item.to_dict() for item in response.output)
    assert [part["text"] for part in thought["summary"]] == [THOUGHT]
    then = {"role": "user", "content": "And then?"}
    if kept == "previous_response_id":
        client.responses.create(model="m", input=[then], previous_response_id=response.id)
    elif kept == "reference":
        references = [{"type": "item_reference", "id": thought["id"]}, {"id": answer["id"]}]
        pair.serving.post(RESPONSES, json={"model": "m", "input": [*first, *references, then]}).raise_for_status()
    else:
        item = {"type": "reasoning", "summary": [], kept: thought[kept]}
        client.responses.create(model="m", input=[*first, item, {"role": "assistant", "content": "24"}, then])
    assert earlier_turn(pair) == (THOUGHT, "24")


def test_a_chat_clients_thought_gets_the_name_that_its_server_reads(pair):
    turn = {"role": "assistant", "reasoning_content": THOUGHT, "content": "24"}
    asked = {"role": "user", "content": "?"}
    pair.ask(CHAT, messages=[asked, turn, asked]).raise_for_status()
    assert earlier_turn(pair) == (THOUGHT, "24")


@pytest.mark.parametrize(("fields", "status"), [({}, 200), ({"store": None}, 200), ({"store": False}, 404)])
def test_a_response_is_stored_unless_it_says_otherwise(pair, fields, status):
    response = pair.ask(RESPONSES, **fields).json()
    assert response["store"] == (status == 200)
    assert pair.entry.get(f"{RESPONSES}/{response['id']}").status_code == status


def test_another_users_item_is_not_found(pair):
    item = pair.ask(RESPONSES).json()["output"][0]["id"]
    answer = pair.entry.post(RESPONSES, headers=OTHER, json={"model": "m", "input": [{"id": item}]})
    assert (answer.status_code, answer.json()["error"]["code"]) == (404, "item_not_found")


@pytest.mark.parametrize(("store", "setting"), [(False, "responses.store is off"), (True, "responses.storeByDefault")])
def test_errors_name_the_setting(tmp_path, store, setting):
    with Pair(tmp_path, {"responses": {"store": store}}) as pair:
        response = pair.ask(RESPONSES).json()
        for fields in ({"previous_response_id": response["id"]}, {"input": [{"id": response["output"][0]["id"]}]}):
            answer = pair.ask(RESPONSES, **fields)
            assert answer.is_client_error and setting in answer.text, answer.text
