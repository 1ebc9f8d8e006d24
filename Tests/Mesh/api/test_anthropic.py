"""Anthropic's SDK against each of three nodes: in front of stand-ins with chat completions only, and of llama.cpp."""

import asyncio
import json

import anthropic
import pytest
from conftest import REAL_MODEL

from testkit.inference.stub import CHAT_MODEL, USAGE
from testkit.rigs.harness import Mesh, Node

SIMULATED = "common"
MESSAGES = [{"role": "user", "content": "Hello."}]
WEATHER = {"name": "weather", "description": "The weather at a place.",
           "input_schema": {"type": "object", "properties": {"city": {"type": "string"}}, "required": ["city"]}}


def client(mesh: Mesh, node: Node, kind: type = anthropic.Anthropic, **options: object):
    return kind(base_url=node.api, max_retries=0, timeout=mesh.answer_seconds, **(options or {"api_key": mesh.tokens["user"]}))


@pytest.fixture
def claude(mesh: Mesh, site: str) -> anthropic.Anthropic:
    return client(mesh, mesh.node(site))


def call(index: int, city: str) -> dict:
    return {"index": index, "id": f"call_{city}", "type": "function",
            "function": {"name": "weather", "arguments": '{"city": "%s"}' % city}}


@pytest.mark.parametrize("model", [SIMULATED, CHAT_MODEL])
def test_message(claude: anthropic.Anthropic, model: str):
    answer = claude.messages.create(model=model, max_tokens=8, messages=MESSAGES, system="Be brief.")
    assert (answer.type, answer.role, answer.model) == ("message", "assistant", model)
    assert answer.id.startswith("msg_")
    assert [block.type for block in answer.content] == ["text"] and answer.content[0].text
    assert answer.stop_reason == ("end_turn" if model == CHAT_MODEL else "max_tokens")
    assert answer.usage.input_tokens > 0 and answer.usage.output_tokens > 0
    if model == SIMULATED:
        assert answer.model_extra["system_fingerprint"].startswith("simulated")


@pytest.mark.parametrize("model", [SIMULATED, CHAT_MODEL])
def test_streamed_message(claude: anthropic.Anthropic, model: str):
    with claude.messages.stream(model=model, max_tokens=8, messages=MESSAGES, extra_body={"stub_piece_bytes": 7}) as stream:
        text = "".join(stream.text_stream)
        answer = stream.get_final_message()
    assert text and answer.content[0].text == text
    assert answer.stop_reason in ("end_turn", "max_tokens")
    assert answer.usage.input_tokens > 0 and answer.usage.output_tokens > 0
    if model == CHAT_MODEL:
        assert text == "".join(f"é{index} " for index in range(5))
        assert answer.usage.input_tokens == USAGE["prompt_tokens"]


def test_events_in_their_order(claude: anthropic.Anthropic):
    events = list(claude.messages.create(
        model=CHAT_MODEL, max_tokens=8, messages=MESSAGES, stream=True,
        extra_body={"stub_deltas": [{"reasoning_content": "Hm."}, {"content": "So."}, {"tool_calls": [call(0, "Bonn")]},
                                    {"tool_calls": [call(1, "Rom")]}]}))
    blocks = ["content_block_start", "content_block_delta", "content_block_stop"]
    assert events.pop(3).delta.type == "signature_delta"
    assert [event.type for event in events] == ["message_start", *blocks * 4, "message_delta", "message_stop"]
    assert [event.index for event in events if event.type == "content_block_start"] == [0, 1, 2, 3]
    assert events[-2].delta.stop_reason == "tool_use"


def test_async_client(mesh: Mesh, site: str):
    async def whole_and_streamed() -> tuple:
        async with client(mesh, mesh.node(site), anthropic.AsyncAnthropic, auth_token=mesh.tokens["user"]) as claude:
            whole = claude.messages.create(model=SIMULATED, max_tokens=4, messages=MESSAGES)
            async with claude.messages.stream(model=SIMULATED, max_tokens=4, messages=MESSAGES) as stream:
                return await whole, await stream.get_final_message()

    whole, streamed = asyncio.run(whole_and_streamed())
    assert whole.content[0].text == streamed.content[0].text
    assert whole.usage.output_tokens == streamed.usage.output_tokens == 4


@pytest.mark.parametrize("streams", [False, True])
def test_tools_there_and_back(mesh: Mesh, site: str, stub, streams: bool):
    claude = client(mesh, mesh.node(site))
    marker = f"marker-tools-{site}-{streams}"
    calls = [call(0, "Bonn"), call(1, "Rom")]
    script = {"stub_message": {"role": "assistant", "content": None, "tool_calls": calls},
              "stub_deltas": [{"tool_calls": [one]} for one in calls], "stub_choice": {"finish_reason": "tool_calls"}}
    request = dict(model=CHAT_MODEL, max_tokens=64, tools=[WEATHER], tool_choice={"type": "any"})
    messages = [{"role": "user", "content": marker}]
    if streams:
        with claude.messages.stream(messages=messages, extra_body=script, **request) as stream:
            asked = stream.get_final_message()
    else:
        asked = claude.messages.create(messages=messages, extra_body=script, **request)
    assert asked.stop_reason == "tool_use"
    assert [(block.id, block.name, block.input) for block in asked.content] == [
        ("call_Bonn", "weather", {"city": "Bonn"}), ("call_Rom", "weather", {"city": "Rom"})]
    results = [{"type": "tool_result", "tool_use_id": block.id, "content": f"{marker}-{block.id}"} for block in asked.content]
    answer = claude.messages.create(
        messages=[*messages, asked.to_param(), {"role": "user", "content": results}], **request)
    assert answer.content[0].text == "from the stub"
    sent = json.loads(stub.request_with(f"{marker}-call_Bonn")["body"])
    assert [message["role"] for message in sent["messages"]] == ["user", "assistant", "tool", "tool"]
    assert sent["messages"][1]["tool_calls"][1]["function"]["arguments"] == '{"city":"Rom"}'
    assert sent["messages"][3] == {"role": "tool", "tool_call_id": "call_Rom", "content": f"{marker}-call_Rom"}
    assert sent["tools"][0]["function"]["parameters"] == WEATHER["input_schema"]
    assert sent["tool_choice"] == "required"


def test_stop_sequence(claude: anthropic.Anthropic):
    answer = claude.messages.create(
        model=CHAT_MODEL, max_tokens=8, messages=MESSAGES, stop_sequences=["END"],
        extra_body={"stub_choice": {"stop_reason": "END"}})
    assert (answer.stop_reason, answer.stop_sequence) == ("stop_sequence", "END")


def test_count_tokens(claude: anthropic.Anthropic):
    assert claude.messages.count_tokens(model=CHAT_MODEL, messages=MESSAGES).input_tokens == USAGE["prompt_tokens"]
    short, long = (claude.messages.count_tokens(model=SIMULATED, messages=[{"role": "user", "content": "word " * count}])
                   for count in (1, 100))
    assert 0 < short.input_tokens < long.input_tokens


def test_raw_response(claude: anthropic.Anthropic):
    raw = claude.messages.with_raw_response.create(model=SIMULATED, max_tokens=4, messages=MESSAGES)
    assert raw.headers["x-mesh-site"] in ("alpha", "beta", "gamma")
    assert raw.headers["request-id"] == raw.headers["x-request-id"]
    assert raw.parse().id == raw.headers["request-id"].replace("req_", "msg_")


def test_beta_client(claude: anthropic.Anthropic):
    """It adds a query to the address, and fields that mean nothing here."""
    answer = claude.beta.messages.create(
        model=SIMULATED, max_tokens=4, messages=MESSAGES, betas=["context-management-2025-06-27"],
        thinking={"type": "adaptive"}, context_management={"edits": []}, metadata={"user_id": "someone"})
    assert answer.content[0].text


def test_models(claude: anthropic.Anthropic):
    models = {model.id: model for model in claude.models.list()}
    assert models[SIMULATED].type == "model" and models[SIMULATED].display_name == SIMULATED
    assert claude.models.retrieve(SIMULATED).created_at.tzinfo is not None
    # Its list of what a model can do is another than ours.
    assert models[SIMULATED].capabilities.batch.supported
    with pytest.raises(anthropic.NotFoundError) as missing:
        claude.models.retrieve("comon")
    assert missing.value.type == "not_found_error"


def refused(kind: type, claude: anthropic.Anthropic, **fields: object) -> anthropic.APIStatusError:
    """What the SDK makes of an error, which has Anthropic's shape."""
    with pytest.raises(kind) as found:
        claude.messages.create(**{"model": SIMULATED, "max_tokens": 4, "messages": MESSAGES, **fields})
    error = found.value
    assert error.body["type"] == "error"
    assert {"type", "message"} <= error.body["error"].keys()
    assert error.request_id.startswith("req_")
    return error


def test_errors(mesh: Mesh, site: str):
    claude = client(mesh, mesh.node(site))
    unknown = refused(anthropic.NotFoundError, claude, model="comon")
    assert (unknown.type, unknown.error_code) == ("not_found_error", "model_not_found")
    stranger = client(mesh, mesh.node(site), api_key="wrong")
    assert refused(anthropic.AuthenticationError, stranger).type == "authentication_error"
    search = {"type": "web_search_20250305", "name": "web_search"}
    assert "web_search_20250305" in refused(anthropic.BadRequestError, claude, tools=[search]).api_message
    pdf = {"type": "document", "source": {"type": "base64", "media_type": "application/pdf", "data": "JVBERg=="}}
    asked = [{"role": "user", "content": [pdf]}]
    assert refused(anthropic.BadRequestError, claude, messages=asked).api_message.startswith("messages.0.content.0.source: ")


@pytest.mark.parametrize("status, kind, name", [
    (400, anthropic.BadRequestError, "invalid_request_error"), (413, anthropic.ContentTooLargeError, "request_too_large"),
    (429, anthropic.RateLimitError, "rate_limit_error"), (503, anthropic.ServiceUnavailableError, "overloaded_error")])
@pytest.mark.parametrize("stream", [False, True])
def test_a_servers_errors(claude: anthropic.Anthropic, status: int, kind: type, name: str, stream: bool):
    error = refused(kind, claude, model=CHAT_MODEL, stream=stream, extra_body={"stub_status": status})
    assert (error.type, error.status_code) == (name, status)
    assert f"stub says {status}" in error.api_message
    if status in (429, 503):
        assert int(error.response.headers["retry-after"]) > 0


BAD_BODIES = {
    "not JSON": (b"hello", ""),
    "no messages": (b'{"model":"common","max_tokens":4}', "messages: "),
    "messages are text": (b'{"model":"common","max_tokens":4,"messages":"Hi"}', "messages: "),
    "none": (b'{"model":"common","max_tokens":4,"messages":[]}', "messages: "),
    "no limit": (b'{"model":"common","messages":[{"role":"user","content":"Hi"}]}', "max_tokens: "),
    "no role": (b'{"model":"common","max_tokens":4,"messages":[{"content":"Hi"}]}', "messages.0.role: "),
    "no text": (b'{"model":"common","max_tokens":4,"messages":[{"role":"user","content":[{"type":"text"}]}]}',
                "messages.0.content.0.text: "),
}


@pytest.mark.parametrize("name", BAD_BODIES)
def test_bad_body(mesh: Mesh, name: str):
    body, place = BAD_BODIES[name]
    answer = mesh.post(mesh.nodes[0], "/v1/messages", content=body, headers={"Content-Type": "application/json"})
    assert answer.status_code == 400
    assert answer.json()["error"]["type"] == "invalid_request_error"
    assert answer.json()["error"]["message"].startswith(place)


@pytest.mark.parametrize("fault", ["stub_cut_after", "stub_error_after"])
def test_broken_stream(claude: anthropic.Anthropic, fault: str):
    pieces = []
    with pytest.raises(anthropic.APIStatusError) as broken:
        with claude.messages.stream(
                model=CHAT_MODEL, max_tokens=9, messages=MESSAGES, extra_body={"stub_events": 9, fault: 3}) as stream:
            pieces += stream.text_stream
    assert broken.value.type == "mesh_stream_interrupted"


def test_a_real_server(real_mesh: Mesh, site: str):
    claude = client(real_mesh, real_mesh.node(site))
    question = dict(model=REAL_MODEL, messages=[{"role": "user", "content": "Name the capital of France."}])
    answer = claude.messages.create(max_tokens=40, extra_body={"temperature": 0}, **question)
    assert "Paris" in answer.content[0].text
    assert "system_fingerprint" in answer.model_extra, "llama.cpp's own route would drop cache_prompt"
    with claude.messages.stream(max_tokens=40, extra_body={"temperature": 0}, **question) as stream:
        assert "Paris" in stream.get_final_text()
    assert claude.messages.count_tokens(**question).input_tokens > 5
    with pytest.raises(anthropic.BadRequestError) as refused:
        claude.messages.create(model=REAL_MODEL, max_tokens=4, messages=[{"role": "user", "content": "word " * 4000}])
    assert refused.value.error_code in ("context_length_exceeded", "exceed_context_size_error")
