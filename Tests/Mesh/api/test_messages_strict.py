"""Requests as coding agents and SDKs send them, at a site that lacks the model, for a server that is strict."""

import json

import anthropic
import httpx
import openai
import pytest

from testkit.inference.strict_server import SHORT_TOKENS, StrictServer, text
from testkit.processes import wait_for
from testkit.rigs.harness import REQUEST_SECONDS, Mesh, write_topology

IMAGE = {"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": "iVBORw0KGgo="}}
LOOK = {"name": "look", "input_schema": {"type": "object", "properties": {"at": {"type": "integer"}}}}
CALL = {"role": "assistant", "content": [{"type": "tool_use", "id": "t1", "name": "look", "input": {}}]}


def result(*content: dict) -> dict:
    return {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "t1", "content": list(content)}]}


@pytest.fixture(scope="module")
def server():
    running = StrictServer()
    yield running
    running.close()


@pytest.fixture(scope="module")
def strict(tmp_path_factory: pytest.TempPathFactory, server: StrictServer):
    folder = tmp_path_factory.mktemp("strict")
    with Mesh(write_topology("strict.json5", folder, STRICT_PORT=server.port), folder) as running:
        yield running


@pytest.fixture
def claude(strict: Mesh) -> anthropic.Anthropic:
    return anthropic.Anthropic(
        base_url=strict.node("alpha").api, api_key=strict.tokens["user"], max_retries=0, timeout=REQUEST_SECONDS)


@pytest.fixture
def client(strict: Mesh) -> openai.OpenAI:
    return strict.client(strict.node("alpha"))


def post(strict: Mesh, path: str, **body: object) -> httpx.Response:
    return strict.post(strict.node("alpha"), path, json=body)


# What the server is asked


@pytest.mark.parametrize("fields, roles", [
    ({"system": "Be brief.",
      "messages": [{"role": "user", "content": "Hi."}, {"role": "system", "content": "At sea."}]}, "su"),
    ({"messages": [{"role": "user", "content": "Hi."}, CALL, result({"type": "text", "text": "1"}),
                   {"role": "system", "content": [{"type": "text", "text": "At sea."}]}]}, "uat"),
    ({"messages": [{"role": "user", "content": "Hi."}, {"role": "user", "content": "At sea."}]}, "u"),
    ({"messages": [{"role": "user", "content": "At sea."}], "safeguards": [{"type": "x", "home": "/home/ada"}],
      "metadata": {"user_id": '{"device_id":"/home/ada"}'}}, "u"),
])
def test_messages(claude: anthropic.Anthropic, server: StrictServer, fields: dict, roles: str):
    answer = claude.messages.create(model="coder", max_tokens=9, extra_body=fields, messages=fields["messages"])
    assert answer.content[0].text.endswith("At sea.")
    sent = server.bodies[-1]
    assert "".join(message["role"][0] for message in sent["messages"]) == roles
    assert "/home/ada" not in json.dumps(sent)


def test_tools_that_run_elsewhere(claude: anthropic.Anthropic, client: openai.OpenAI, server: StrictServer):
    search = {"type": "web_search_20250305", "name": "web_search"}
    messages = [{"role": "user", "content": "Look."}]
    answer = claude.messages.create(model="coder", max_tokens=9, messages=messages, tools=[search, LOOK])
    assert (answer.content[0].name, answer.content[0].input) == ("look", {"at": "x"})
    for choice in ({}, {"tool_choice": {"type": "tool", "name": "web_search"}}):
        with pytest.raises(anthropic.BadRequestError, match="web_search_20250305"):
            claude.messages.create(model="coder", max_tokens=9, messages=messages, tools=[search], **choice)
    tools = [{"type": "web_search"}, {"type": "namespace", "name": "agents", "description": "", "tools": [
        {"type": "function", "name": "close", "parameters": {"type": "object", "properties": {}}}]}]
    called = client.responses.create(model="coder", input="Close it.", tools=tools).output[0]
    assert (called.type, called.name, called.namespace, called.arguments) == ("function_call", "close", "agents", "{}")
    assert [tool["function"]["name"] for tool in server.bodies[-1]["tools"]] == ["agents__close"]


@pytest.mark.parametrize("stream", [False, True])
def test_a_custom_tool_there_and_back(client: openai.OpenAI, server: StrictServer, stream: bool):
    grammar = {"type": "grammar", "syntax": "lark", "definition": "start: x"}
    tool = {"type": "custom", "name": "apply_patch", "format": grammar}
    items = [{"role": "user", "content": "Patch it."}]
    first = client.responses.create(model="coder", input=items, tools=[tool], stream=stream)
    if stream:
        events = list(first)
        assert "response.custom_tool_call_input.done" in {event.type for event in events}
        first = events[-1].response
    call = first.output[0]
    assert (call.type, call.name, call.input) == ("custom_tool_call", "apply_patch", "x")
    items += [call.to_dict(), {"type": "custom_tool_call_output", "call_id": call.call_id, "output": "Patched."}]
    assert client.responses.create(model="coder", input=items, tools=[tool]).output_text == "Patched."


def test_images(claude: anthropic.Anthropic, server: StrictServer):
    """`coder` is declared to take none, `blind` is found out by its server's refusal."""
    ask = [{"role": "user", "content": "Look."}, CALL, result(IMAGE)]
    for model in ("coder", "blind", "blind"):
        answer = claude.messages.create(model=model, max_tokens=9, messages=ask)
        assert "cannot see images" in answer.content[0].text
        with pytest.raises(anthropic.BadRequestError) as refused:
            claude.messages.create(model=model, max_tokens=9, messages=[{"role": "user", "content": [IMAGE]}])
        # With any other words, Claude Code sends the image again at each later turn.
        assert refused.value.body["error"]["message"] == f"{model} does not support image input."
    claude.messages.create(model="eyes", max_tokens=9, messages=ask)
    assert server.bodies[-1]["messages"][-1]["content"][0]["type"] == "image_url"


def test_an_image_in_a_chat_is_refused_once(client: openai.OpenAI, server: StrictServer):
    picture = {"type": "image_url", "image_url": {"url": "data:image/png;base64,iVBORw0KGgo="}}
    before = len(server.bodies)
    with pytest.raises(openai.BadRequestError, match="does not accept images"):
        client.chat.completions.create(model="blind", messages=[{"role": "user", "content": [picture]}])
    assert len(server.bodies) == before + 1


def test_documents_are_read(claude: anthropic.Anthropic):
    document = {"type": "document", "source": {"type": "text", "media_type": "text/plain", "data": "At sea."}}
    answer = claude.messages.create(model="coder", max_tokens=9, messages=[{"role": "user", "content": [document]}])
    assert answer.content[0].text == "At sea."


@pytest.mark.parametrize("words", [1, 10000])
def test_a_limit_is_lowered_to_what_is_left(claude: anthropic.Anthropic, server: StrictServer, words: int):
    claude.messages.create(model="short", max_tokens=64000, messages=[{"role": "user", "content": "sea " * words}])
    assert server.bodies[-1].get("max_tokens", 0) < SHORT_TOKENS


def test_efforts(claude: anthropic.Anthropic, server: StrictServer):
    for model, effort in [("coder", "max"), ("plain", "high"), ("plain", "high")]:
        before = len(server.bodies)
        claude.messages.create(model=model, max_tokens=9, messages=[{"role": "user", "content": "Hi."}],
                               extra_body={"output_config": {"effort": "max"}})
        assert server.bodies[-1]["reasoning_effort"] == effort
    assert len(server.bodies) == before + 1, "it was not learned"


def test_a_chat_is_changed_only_where_it_is_refused(strict: Mesh, server: StrictServer):
    """Once a model: `lax` is never sent anything else than the client wrote."""
    call = {"id": "c", "type": "function", "function": {"name": "look", "arguments": ""}}
    messages = [{"role": "developer", "content": "Be brief."}, {"role": "user", "content": "Look."},
                {"role": "assistant", "content": None, "tool_calls": [call]},
                {"role": "tool", "tool_call_id": "c", "content": "1"}, {"role": "system", "content": "At sea."}]
    for model, requests in [("lax", 1), ("coder", 2), ("coder", 1)]:
        before = len(server.bodies)
        answer = post(strict, "/v1/chat/completions", model=model, messages=messages)
        assert answer.json()["choices"][0]["message"]["content"].endswith("At sea.")
        assert len(server.bodies) == before + requests
        assert (server.bodies[-1]["messages"] == messages) == (model == "lax")
    # What was wrong with it was something else.
    wrong = post(strict, "/v1/chat/completions", model="eyes", messages=messages, tools=[{"type": "web_search"}])
    assert wrong.status_code == 400 and "tools[0].type" in wrong.json()["error"]["message"]


# What the client gets


def test_interleaved_calls(claude: anthropic.Anthropic):
    with claude.messages.stream(
            model="coder", max_tokens=9, tools=[LOOK], messages=[{"role": "user", "content": "INTERLEAVE"}]) as stream:
        answer = stream.get_final_message()
    assert [(block.id, block.input) for block in answer.content] == [("call_0", {"at": 0}), ("call_1", {"at": 1})]


def test_a_stream_begins_with_the_prompts_tokens(claude: anthropic.Anthropic):
    events = list(claude.messages.create(
        model="coder", max_tokens=9, stream=True, messages=[{"role": "user", "content": "sea " * 400}]))
    assert 200 < events[0].message.usage.input_tokens < 800


@pytest.mark.parametrize("stream", [False, True])
def test_an_empty_message_has_a_text(claude: anthropic.Anthropic, stream: bool):
    ask = dict(model="coder", max_tokens=9, messages=[{"role": "user", "content": "EMPTY"}])
    if stream:
        with claude.messages.stream(**ask) as events:
            answer = events.get_final_message()
    else:
        answer = claude.messages.create(**ask)
    assert answer.content[0].text == ""


@pytest.mark.parametrize("stream", [False, True])
def test_an_aborted_answer_does_not_look_whole(claude: anthropic.Anthropic, client: openai.OpenAI, stream: bool):
    with pytest.raises(anthropic.APIStatusError, match="aborted"):
        answer = claude.messages.create(
            model="coder", max_tokens=9, stream=stream, messages=[{"role": "user", "content": "ABORT"}])
        list(answer)
    if stream:
        answer = list(client.responses.create(model="coder", input="ABORT", stream=True))[-1].response
        assert (answer.status, answer.error.code) == ("failed", "server_error")
    else:
        with pytest.raises(openai.InternalServerError, match="aborted"):
            client.responses.create(model="coder", input="ABORT")


def test_a_broken_response_has_failed(client: openai.OpenAI):
    events = list(client.responses.create(model="coder", input="CUT here", stream=True))
    last = events[-1]
    assert (last.type, last.response.status, last.response.error.code) == ("response.failed", "failed", "server_error")
    assert last.sequence_number == len(events) - 1
    type(last).model_validate(last.to_dict())


def test_a_servers_own_words_for_an_error(strict: Mesh):
    answer = post(strict, "/v1/chat/completions", model="coder", tools=[{"type": "odd"}],
                  messages=[{"role": "user", "content": "Hi."}])
    assert (answer.status_code, answer.json()["error"]["message"]) == (400, "tools[0].type: Input should be 'function'")


def test_a_transcription_ends_without_done(strict: Mesh):
    node = strict.node("alpha")
    answer = httpx.post(
        f"{node.api}/v1/audio/transcriptions", headers=strict.headers("user"), timeout=REQUEST_SECONDS,
        data={"model": "ears", "stream": "true"}, files={"file": ("a.wav", b"RIFF")})
    assert "transcript.text.done" in answer.text and "error" not in answer.text


# Routes beside the answers


def test_a_conversation_is_compacted_and_goes_on(client: openai.OpenAI, server: StrictServer):
    turns = [{"role": "user", "content": "Plan a trip."}, {"role": "assistant", "content": "At great length."}]
    compacted = client.responses.compact(model="coder", input=turns)
    assert [item.type for item in compacted.output] == ["message", "compaction"]
    assert "At great length." in json.dumps(server.bodies[-1])
    summary = server.bodies[-1]["messages"][-1]["content"]
    items = compacted.to_dict(warnings=False)["output"]
    said = client.responses.create(model="coder", input=[*items, {"role": "user", "content": "Go on."}])
    assert all(part in said.output_text for part in ("Plan a trip.", text(summary), "Go on."))
    assert "At great length." not in json.dumps(server.bodies[-1])


@pytest.mark.parametrize("path", ["/v1/responses/compact", "/v1/responses/input_tokens"])
@pytest.mark.parametrize("fields, missing", [({"model": "coder"}, "input"), ({"input": "Hi."}, "model")])
def test_what_is_missing_is_named(strict: Mesh, path: str, fields: dict, missing: str):
    answer = post(strict, path, **fields)
    assert (answer.status_code, answer.json()["error"]["param"]) == (400, missing)


def test_azures_client(strict: Mesh):
    def azure(deployment: str) -> openai.AzureOpenAI:
        return openai.AzureOpenAI(azure_endpoint=strict.node("alpha").api, azure_deployment=deployment,
                                  api_key=strict.tokens["user"], api_version="2024-10-21", max_retries=0)

    answer = azure("coder").chat.completions.create(model="gpt-4o", messages=[{"role": "user", "content": "Hi."}])
    assert answer.choices[0].message.content == "Hi."
    events = azure("ears").audio.transcriptions.create(model="whisper", file=("a.wav", b"RIFF"), stream=True)
    assert list(events)[-1].text == "Hello."
    assert azure("coder").responses.create(model="coder", input="Hi.").output_text == "Hi."
    assert "coder" in [model.id for model in azure("coder").models.list()]


def batch_request(name: str, model: str, content: object) -> dict:
    return {"custom_id": name,
            "params": {"model": model, "max_tokens": 9, "messages": [{"role": "user", "content": content}]}}


def test_a_batch_of_messages(claude: anthropic.Anthropic, strict: Mesh):
    name = claude.messages.batches.create(requests=[
        batch_request("a", "coder", "One.\nTwo."), batch_request("b", "lax", "Three."),
        batch_request("c", "coder", [IMAGE])]).id
    assert name in [batch.id for batch in claude.messages.batches.list(limit=1)]
    # Any node answers for it.
    batches = claude.with_options(base_url=strict.node("beta").api).messages.batches
    wait_for("the batch has ended", lambda: batches.retrieve(name).processing_status == "ended", 60)
    counts = batches.retrieve(name).request_counts
    assert (counts.processing, counts.succeeded, counts.errored) == (0, 2, 1)
    results = {line.custom_id: line.result for line in batches.results(name)}
    assert [results[key].message.content[0].text for key in "ab"] == ["One.\nTwo.", "Three."]
    assert results["c"].error.error.type == "invalid_request_error"
    batches.delete(name)
    with pytest.raises(anthropic.NotFoundError):
        batches.retrieve(name)


@pytest.mark.parametrize("requests, words", [
    ([], "requests"), ([batch_request("a", "coder", "Hi.")] * 2, "requests.1"), ([{"custom_id": "a"}], "requests.0"),
    ([batch_request("a", "coder", "Hi."), batch_request("b", "codex", "Hi.")], "codex"),
    ([batch_request(f"{number}", f"model-{number}", "Hi.") for number in range(17)], "at most 16 models"),
])
def test_a_wrong_batch_is_refused_at_once(claude: anthropic.Anthropic, requests: list, words: str):
    with pytest.raises(anthropic.BadRequestError, match=words):
        claude.messages.batches.create(requests=requests)
