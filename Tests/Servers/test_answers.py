"""Answers through two nodes are those of vLLM asked directly, and both nodes count them as vLLM does."""

import json

import httpx
import pytest
from federation import (
    CHAT,
    COMPLETIONS,
    FORCED_CALL,
    MESSAGES,
    MODEL,
    NOTICE_SECONDS,
    RESPONSES,
    TOOLS,
    Federation,
    events,
    request,
    streamed_text,
)

from testkit.processes import wait_for
from testkit.real.programs import CONTEXT_TOKENS, Vllm

ROUTES = [CHAT, COMPLETIONS, MESSAGES, RESPONSES]
each_delivery = pytest.mark.parametrize("stream", [False, True], ids=["plain", "streamed"])


def parts(answer: httpx.Response) -> list[dict]:
    assert answer.status_code == 200, answer.text
    return events(answer.text) if "event-stream" in answer.headers["content-type"] else [answer.json()]


def values(value: object, *names: str) -> list:
    """The values of all members with one of these names, at any depth, without nulls."""
    if isinstance(value, list):
        return [found for item in value for found in values(item, *names)]
    if isinstance(value, dict):
        return [value[name] for name in names if value.get(name) is not None] + values(list(value.values()), *names)
    return []


def summary(answer: httpx.Response) -> dict:
    """What does not change between two runs. vLLM merges events when it is busy, so they are not compared singly."""
    found = parts(answer)
    return {
        "text": streamed_text(answer.text) or [text for text in values(found, "content", "text") if type(text) is str],
        "end": values(found, "finish_reason", "stop_reason", "incomplete_details"),
        "usage": values(found, "prompt_tokens", "completion_tokens", "input_tokens", "output_tokens")}


@each_delivery
@pytest.mark.parametrize("path", ROUTES)
def test_the_answer_is_the_servers(mesh: Federation, vllm: Vllm, path: str, stream: bool):
    body = request(path, stream=stream)
    if stream and path in (CHAT, COMPLETIONS):
        body["stream_options"] = {"include_usage": True}
    direct, answer = summary(vllm.post(path, body)), mesh.infer(path, body)
    assert all(direct.values()) and summary(answer) == direct
    mesh.assert_counted(answer, *direct["usage"][-2:])


@each_delivery
@pytest.mark.parametrize("path", ROUTES)
def test_the_answer_has_the_public_name(mesh: Federation, path: str, stream: bool):
    assert set(values(parts(mesh.infer(path, request(path, 2, stream=stream))), "model")) == {MODEL}


@each_delivery
@pytest.mark.parametrize("path", [CHAT, COMPLETIONS])
def test_fingerprint_and_no_usage_that_was_not_asked_for(mesh: Federation, vllm: Vllm, path: str, stream: bool):
    body = request(path, 2, stream=stream)
    direct, relayed = parts(vllm.post(path, body)), parts(mesh.infer(path, body))
    assert values(relayed, "usage") == values(direct, "usage")
    assert set(values(relayed, "system_fingerprint")) == {direct[-1]["system_fingerprint"]}


@each_delivery
def test_logprobs(mesh: Federation, vllm: Vllm, stream: bool):
    body = request(CHAT, 2, stream=stream, logprobs=True, top_logprobs=2)
    direct = values(parts(vllm.post(CHAT, body)), "logprob")
    assert len(direct) == 6
    assert values(parts(mesh.infer(CHAT, body)), "logprob") == pytest.approx(direct, abs=1e-3)


@each_delivery
def test_a_tool_call(mesh: Federation, stream: bool):
    found = parts(mesh.infer(CHAT, request(CHAT, 60, stream=stream, tools=TOOLS[CHAT], structured_outputs=FORCED_CALL)))
    assert values(found, "name") == ["weather"] and values(found, "finish_reason") == ["tool_calls"]
    assert json.loads("".join(values(found, "arguments"))) == {"city": "Oslo"}


@pytest.mark.parametrize("fields", [
    {"prompt_logprobs": 1}, {"return_token_ids": True, "text": "tide " * 500}], ids=["logprobs", "token_ids"])
def test_usage_in_the_middle_of_a_long_answer(mesh: Federation, fields: dict):
    answer = mesh.infer(CHAT, request(CHAT, 8, logprobs=True, top_logprobs=3, ignore_eos=True, **fields))
    mesh.assert_counted(answer, answer.json()["usage"]["prompt_tokens"], 8)


@each_delivery
@pytest.mark.parametrize("fields", [
    {"metadata": {"usage": "research", "input_tokens": "0", "output_tokens": "0"}},
    # vLLM accepts only strings there, so the node translates this request.
    {"metadata": {"usage": {"input_tokens": 0, "output_tokens": 0}}},
], ids=["native", "translated"])
def test_metadata_changes_no_count(mesh: Federation, stream: bool, fields: dict):
    answer = mesh.infer(RESPONSES, request(RESPONSES, stream=stream, **fields))
    last = parts(answer)[-1]
    mesh.assert_counted(answer, last.get("response", last)["usage"]["input_tokens"], 4)


@each_delivery
def test_max_tokens_of_messages_is_lowered_to_the_context(mesh: Federation, stream: bool):
    answer = mesh.infer(MESSAGES, request(MESSAGES, 32000, stream=stream, stop_sequences=["e", "a", " "]))
    assert values(parts(answer), "stop_reason")


@each_delivery
def test_a_history_that_vllms_responses_route_refuses(mesh: Federation, vllm: Vllm, stream: bool):
    history = [{"role": "user", "content": "Name a city."},
               {"role": "assistant", "content": [{"type": "output_text", "text": "Paris."}]},
               {"role": "user", "content": "And another?"}]
    body = request(RESPONSES, 2, input=history, stream=stream)
    assert vllm.post(RESPONSES, body).status_code == 400
    assert summary(mesh.infer(RESPONSES, body))["text"]


def test_tokenizing_a_text_longer_than_the_context(mesh: Federation, vllm: Vllm):
    body = {"prompt": "tide " * 30_000}
    assert parts(mesh.infer("/tokenize", body))[0]["tokens"] == vllm.post("/tokenize", body).json()["tokens"]


@pytest.mark.parametrize("words", [3000, 30_000], ids=["refused_by_vllm", "refused_by_the_node"])
def test_a_long_prompt_is_refused_in_the_words_that_tools_match(mesh: Federation, words: int):
    answer = mesh.infer(CHAT, request(CHAT, text="tide " * words))
    assert answer.status_code == 400 and "maximum context length" in answer.json()["error"]["message"]


def test_a_messages_error_has_anthropics_type(mesh: Federation):
    answer = mesh.infer(MESSAGES, request(MESSAGES, temperature=-1))
    assert (answer.status_code, answer.json()["error"]["type"]) == (400, "invalid_request_error")


def test_health_needs_no_token(mesh: Federation):
    assert mesh.get("/health", None).status_code == 200


def test_the_model_list_has_the_context(mesh: Federation):
    assert mesh.card()["max_model_len"] == mesh.card()["context_tokens"] == CONTEXT_TOKENS


def test_the_model_list_has_the_abilities(mesh: Federation):
    wait_for("the server is probed", lambda: "chat" in mesh.card()["capabilities"], NOTICE_SECONDS)
    assert set(mesh.card()["capabilities"]) == {
        "chat", "completions", "tokenization", "tools", "structuredOutput", "logprobs"}
