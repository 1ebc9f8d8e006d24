"""No request is answered without a part that changes its meaning.

Every field of the pinned SDKs' requests has a judgement, and nodes act as it says. After a new SDK version, read the
documentation of each field that the first test names, and judge it in `judged_messages.py` or `judged_openai.py`.
"""

import importlib
import json
from collections.abc import Iterator

import anthropic
import httpx
import pytest

from testkit.contracts import judged_messages, judged_openai
from testkit.contracts.judgements import Case, Comparison, Ignored, Passed, Refused, Translated, cases
from testkit.inference.recording_server import MODEL, RecordingServer
from testkit.rigs.pair import CHAT, MESSAGES, RESPONSES, TOKENS, Pair, question

COUNT_TOKENS, INPUT_TOKENS, COMPACT = f"{MESSAGES}/count_tokens", f"{RESPONSES}/input_tokens", f"{RESPONSES}/compact"
#: The modules that define the types of each request.
MODULES = {
    judged_messages.CREATE: ["anthropic.types.message_create_params", "anthropic.types.beta.message_create_params"],
    judged_messages.COUNT_TOKENS: [
        "anthropic.types.message_count_tokens_params", "anthropic.types.beta.message_count_tokens_params"],
    judged_messages.BATCH: [
        "anthropic.types.messages.batch_create_params", "anthropic.types.beta.messages.batch_create_params"],
    judged_openai.CREATE: ["openai.types.responses.response_create_params", "openai.types.beta.response_create_params"],
    judged_openai.COMPACT: [
        "openai.types.responses.response_compact_params", "openai.types.beta.response_compact_params"],
    judged_openai.RETRIEVE: [
        "openai.types.responses.response_retrieve_params", "openai.types.beta.response_retrieve_params"],
    judged_openai.INPUT_TOKENS: [
        "openai.types.responses.input_token_count_params", "openai.types.beta.responses.input_token_count_params"],
    judged_openai.INPUT_ITEMS: [
        "openai.types.responses.input_item_list_params", "openai.types.beta.responses.input_item_list_params"],
    judged_openai.CHAT: ["openai.types.chat.completion_create_params"],
    judged_openai.COMPLETIONS: ["openai.types.completion_create_params"],
    judged_openai.EMBEDDINGS: ["openai.types.embedding_create_params"],
}
ROUTES = {
    MESSAGES: judged_messages.CREATE, COUNT_TOKENS: judged_messages.COUNT_TOKENS, RESPONSES: judged_openai.CREATE,
    INPUT_TOKENS: judged_openai.INPUT_TOKENS, COMPACT: judged_openai.COMPACT, CHAT: judged_openai.CHAT,
    "/v1/completions": judged_openai.COMPLETIONS, "/v1/embeddings": judged_openai.EMBEDDINGS,
}


def request_type(module: str) -> object:
    """The SDKs name a request's type after its module."""
    name = module.rpartition(".")[2].title().replace("_", "")
    return getattr(importlib.import_module(module), name)


def test_every_field_is_judged():
    comparison = Comparison()
    for request, modules in MODULES.items():
        for module in modules:
            comparison.add(request_type(module), request, module)
    assert not comparison.unjudged, "\n".join(sorted(comparison.unjudged))
    assert not comparison.obsolete, "\n".join(sorted(comparison.obsolete))


def test_a_new_nested_field_would_be_noticed(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.delitem(judged_messages.TOOL_RESULT.fields, "is_error")
    comparison = Comparison()
    comparison.add(anthropic.types.MessageCreateParams, judged_messages.CREATE, "request")
    assert comparison.unjudged == {"request.messages[user].content[tool_result]: is_error"}


#: Some samples are URLs, and the requests come from another site.
FETCHING = MODEL | {"fetchForGuests": True}


@pytest.fixture(scope="module")
def translating(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    server = RecordingServer(has_native_routes=False)
    with Pair(tmp_path_factory.mktemp("fields"), model=FETCHING, server=server) as pair:
        yield pair


@pytest.fixture(scope="module")
def native(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """Its server has the Messages and Responses APIs itself, and takes any request there."""
    server = RecordingServer(has_native_routes=True)
    with Pair(tmp_path_factory.mktemp("fields"), model=FETCHING, server=server) as pair:
        yield pair


def sent(pair: Pair, path: str, request: dict) -> dict:
    """What the server gets."""
    return pair.server.received(pair.entry.post(path, json=request)).body


def assert_refused(answer: httpx.Response, case: Case) -> None:
    assert answer.status_code == 400, "it is answered"
    error = answer.json()["error"]
    # A list's element is named by its position. So is a content part, for all of its fields.
    names = [name for name in case.path if not name.startswith("[")][-2:]
    assert any(name in f"{error.get('param')} {error['message']}" for name in names), error


def check(case: Case, path: str, translating: Pair, native: Pair) -> None:
    judgement = case.judgement
    if isinstance(judgement, Refused):
        for pair in (translating, native):
            assert_refused(pair.entry.post(path, json=case.request), case)
        return
    translation = sent(translating, path, case.request)
    if isinstance(judgement, Passed):
        assert translation[case.path[-1]] == judgement.sample
    elif isinstance(judgement, Ignored):
        assert translation == sent(translating, path, case.baseline), "it has an effect"
    else:
        assert translation != sent(translating, path, case.baseline), "it has no effect"
    if isinstance(judgement, Translated):
        assert sent(native, path, case.request) == translation, "the server's own route gets it"


@pytest.mark.parametrize("path", ROUTES)
def test_nodes_act_as_judged(path: str, translating: Pair, native: Pair):
    faults = []
    for case in cases(ROUTES[path]):
        # These routes pass the conversation to the code that the main routes have shown.
        if path in (COUNT_TOKENS, INPUT_TOKENS, COMPACT) and case.path[0] in ("messages", "input", "tools"):
            continue
        try:
            check(case, path, translating, native)
        except AssertionError as fault:
            faults.append(f"{'.'.join(case.path)} is not {case.judgement}: {str(fault).splitlines()[0]}")
    assert not faults, "\n".join(faults)


@pytest.mark.parametrize("path", [MESSAGES, RESPONSES])
def test_a_plain_request_takes_the_servers_own_route(native: Pair, path: str):
    assert native.server.received(native.ask(path, from_the_future=1)).path == path


@pytest.mark.parametrize("path", [MESSAGES, RESPONSES, CHAT])
def test_unknown_fields_are_passed_on(translating: Pair, native: Pair, path: str):
    for pair in (translating, native):
        assert sent(pair, path, question(path, from_the_future={"a": 1}))["from_the_future"] == {"a": 1}


TWO_PARTS = [{"type": "output_text", "text": "One."}, {"type": "output_text", "text": "Two."}]


@pytest.mark.parametrize(("path", "fields"), [
    (MESSAGES, {"seed": 1}),
    (RESPONSES, {"truncation": "auto"}),
    (RESPONSES, {"input": [{"role": "assistant", "content": TWO_PARTS}, judged_openai.USER]}),
    (RESPONSES, {"input": [{"type": "reasoning", "content": TWO_PARTS}, judged_openai.USER]}),
])
def test_what_vllm_would_lose_on_its_own_route_is_translated(native: Pair, path: str, fields: dict):
    assert native.server.received(native.ask(path, **fields)).path == CHAT


@pytest.mark.parametrize(("path", "choice"), [(MESSAGES, {"type": "any"}), (RESPONSES, "required")])
def test_a_required_call_needs_a_tool(native: Pair, path: str, choice: object):
    answer = native.ask(path, tool_choice=choice)
    assert answer.status_code == 400 and "tool_choice" in answer.text


def test_a_thread_is_refused_with_the_code_that_makes_clients_send_everything(translating: Pair):
    client = anthropic.Anthropic(base_url=str(translating.entry.base_url), api_key=TOKENS["user"], max_retries=0)
    first = client.beta.messages.create(**question(MESSAGES), thread={"type": "create"})
    with pytest.raises(anthropic.BadRequestError, match="thread: .*send all messages") as refusal:
        client.beta.messages.create(**question(MESSAGES), thread={"type": "continue", "previous_message_id": first.id})
    assert refusal.value.body["error"]["details"]["error_code"] == "thread_unsupported_request"


def test_input_tokens_counts_the_prompt_of_the_response(translating: Pair):
    image = {"type": "input_image", "image_url": judged_openai.PNG}
    request = {"model": "m", "instructions": "Be brief.", "input": [
        {"role": "user", "content": [{"type": "input_file", "file_data": "data:text/csv;base64,YSxi"}, image]},
        {"type": "reasoning", "summary": [{"type": "summary_text", "text": "Hm."}]},
        {"type": "custom_tool_call", "call_id": "call_1", "name": "patch", "input": "a"},
        {"type": "custom_tool_call_output", "call_id": "call_1", "output": [judged_openai.WORDS, image]},
        {"role": "assistant", "content": "Done."},
        judged_openai.USER,
    ], "tools": [{"type": "custom", "name": "patch", "description": "Patches."},
                 {"type": "namespace", "name": "files", "description": "For files.", "tools": [judged_openai.TOOL]}]}
    counted, answered = (sent(translating, path, request) for path in (INPUT_TOKENS, RESPONSES))
    assert (counted["messages"], counted["tools"]) == (answered["messages"], answered["tools"])


def test_a_compaction_keeps_the_configuration(translating: Pair):
    update = {"type": "configuration_update", "text": {"format": {"type": "json_object"}}}
    answer = translating.entry.post(COMPACT, json={"model": "m", "input": [judged_openai.USER, update]})
    assert "json_object" not in json.dumps(translating.server.received(answer).body)
    assert [item["type"] for item in answer.json()["output"]] == ["message", "configuration_update", "compaction"]
