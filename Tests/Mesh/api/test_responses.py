"""OpenAI's responses route by their SDK, in front of servers that have chat completions alone; and responses that are kept."""

import json

import openai
import pydantic
import pytest
from conftest import REAL_MODEL
from openai.types.responses import Response

from testkit.inference.chat_server import NATIVE_MODEL, USAGE, ChatServer
from testkit.rigs.harness import Mesh, write_topology

MODEL = "chat"
TOOL = {"type": "function", "name": "weather", "description": "Tells the weather.", "strict": True,
        "parameters": {"type": "object", "properties": {"city": {"type": "string"}}, "required": ["city"],
                       "additionalProperties": False}}
NEVER = "resp_alpha_a1_" + "0" * 32


class Place(pydantic.BaseModel):
    city: str


@pytest.fixture(scope="module")
def server():
    running = ChatServer()
    yield running
    running.close()


@pytest.fixture(scope="module")
def native():
    running = ChatServer(NATIVE_MODEL)
    yield running
    running.close()


@pytest.fixture(scope="module")
def keeping(tmp_path_factory: pytest.TempPathFactory, server: ChatServer, native: ChatServer):
    """Three sites that keep responses; not to be harmed."""
    folder = tmp_path_factory.mktemp("responses")
    with Mesh(write_topology("responses.json5", folder, CHAT_PORT=server.port, NATIVE_PORT=native.port), folder) as running:
        yield running


@pytest.fixture(params=["alpha", "beta"])
def client(keeping: Mesh, request: pytest.FixtureRequest) -> openai.OpenAI:
    """At a site without the model, and at its own."""
    return keeping.client(keeping.node(request.param))


def test_create(client: openai.OpenAI, server: ChatServer):
    answer = client.responses.create(
        model=MODEL, instructions="Be kind.", input="Hello.", max_output_tokens=50, temperature=0.5, metadata={"a": "b"})
    assert answer.output_text == "2 messages, the last: Hello."
    assert (answer.status, answer.object, answer.incomplete_details, answer.error) == ("completed", "response", None, None)
    assert (answer.temperature, answer.max_output_tokens, answer.metadata) == (0.5, 50, {"a": "b"})
    assert answer.usage.input_tokens == USAGE["prompt_tokens"]
    assert answer.usage.input_tokens_details.cached_tokens == 0, "this server has no salt"
    assert answer.usage.output_tokens_details.reasoning_tokens == 0
    assert answer.model_extra["store"] is False
    # The SDK takes what it gets as it is; the models themselves are strict.
    Response.model_validate(answer.to_dict())
    assert {"store", "previous_response_id", "conversation"}.isdisjoint(server.bodies[-1])


def test_what_ends_too_soon_says_why(client: openai.OpenAI):
    answer = client.responses.create(model=MODEL, input="Hello.", max_output_tokens=1)
    assert (answer.status, answer.incomplete_details.reason) == ("incomplete", "max_output_tokens")
    last = list(client.responses.create(model=MODEL, input="Hello.", max_output_tokens=1, stream=True))[-1]
    assert (last.type, last.response.incomplete_details.reason) == ("response.incomplete", "max_output_tokens")


def test_stream(client: openai.OpenAI):
    events = list(client.responses.create(model=MODEL, input="Hello.", reasoning={"effort": "low"}, stream=True))
    assert [event.sequence_number for event in events] == list(range(len(events)))
    assert [event.type for event in events[:2]] == ["response.created", "response.in_progress"]
    text = "".join(event.delta for event in events if event.type == "response.output_text.delta")
    final = events[-1].response
    assert events[-1].type == "response.completed"
    assert final.output_text == text == "1 messages, the last: Hello."
    assert [item.type for item in final.output] == ["reasoning", "message"]
    assert final.output[0].content[0].text == "Let me see."
    assert final.usage.total_tokens == USAGE["total_tokens"]
    for event in events:
        type(event).model_validate(event.to_dict())


def test_the_sdk_puts_a_stream_together(client: openai.OpenAI):
    with client.responses.stream(model=MODEL, input="Hello.", tools=[TOOL]) as stream:
        kinds = {event.type for event in stream}
        final = stream.get_final_response()
    assert "response.function_call_arguments.delta" in kinds
    assert final.output[0].parsed_arguments == {"city": "Paris"}
    with client.responses.stream(model=MODEL, input="Hello.", text_format=Place) as stream:
        assert stream.get_final_response().output_parsed == Place(city="Paris")


def test_tools_there_and_back(client: openai.OpenAI, server: ChatServer):
    items = [{"role": "user", "content": "What is the weather in Paris?"}]
    first = client.responses.create(model=MODEL, input=items, tools=[TOOL])
    call = first.output[0]
    assert (call.type, call.name, json.loads(call.arguments)) == ("function_call", "weather", {"city": "Paris"})
    items += first.output + [{"type": "function_call_output", "call_id": call.call_id, "output": "Rain."}]
    assert client.responses.create(model=MODEL, input=items, tools=[TOOL]).output_text == "3 messages, the last: Rain."
    assert [message["role"] for message in server.bodies[-1]["messages"]] == ["user", "assistant", "tool"]


def test_structured_output(client: openai.OpenAI):
    assert client.responses.parse(model=MODEL, input="Where?", text_format=Place).output_parsed == Place(city="Paris")


def test_a_stream_that_is_cut_does_not_look_whole(client: openai.OpenAI):
    events = list(client.responses.create(model=MODEL, input="Hello.", stream=True, extra_body={"chat_cut": True}))
    kinds = [event.type for event in events]
    assert "response.output_text.delta" in kinds and "response.completed" not in kinds
    assert kinds[-1] == "response.failed"
    error = events[-1].response.error
    assert (error.code, error.type, error.reason) == ("server_error", "mesh_stream_interrupted", "upstream_incomplete")


@pytest.mark.parametrize("fields, parameter", [
    ({"background": True, "store": False}, "background"),
    ({"conversation": "conv_1"}, "conversation"),
    ({"tools": [{"type": "web_search"}]}, "tools[0]"),
])
def test_what_cannot_be_done_is_refused_by_name(client: openai.OpenAI, fields: dict, parameter: str):
    with pytest.raises(openai.BadRequestError) as refused:
        client.responses.create(**{"model": MODEL, "input": "Hello.", **fields})
    assert refused.value.param == parameter
    assert refused.value.type == "invalid_request_error"


# What is kept


@pytest.mark.parametrize("stream", [False, True])
def test_a_kept_response_is_there_at_every_node(keeping: Mesh, stream: bool):
    at = {node.site: keeping.client(node) for node in keeping.nodes}
    created = at["alpha"].responses.create(
        model=MODEL, instructions="Be kind.", input="My name is Ada.", store=True, stream=stream)
    if stream:
        events = [event.response for event in created if hasattr(event, "response")]
        assert len({response.id for response in events}) == 1
        created = events[-1]
    assert created.id.startswith("resp_alpha_")
    assert created.model_extra["store"] is True
    for client in at.values():
        assert client.responses.retrieve(created.id).to_dict() == created.to_dict()
        items = client.responses.input_items.list(created.id).data
        assert [item.content[0].text for item in items] == ["My name is Ada."]

    # Instructions are not carried over; the conversation is.
    second = at["gamma"].responses.create(
        model=MODEL, previous_response_id=created.id, input="Who am I?", store=True)
    assert second.output_text == "3 messages, the last: Who am I?"
    assert (second.previous_response_id, second.id.startswith("resp_gamma_")) == (created.id, True)
    page = at["beta"].responses.input_items.list(second.id, limit=2, order="asc")
    assert [len(page.data), page.has_more] == [2, True]
    assert [item.role for item in page] == ["user", "assistant", "user"]

    at["beta"].responses.delete(created.id)
    for client in at.values():
        with pytest.raises(openai.NotFoundError):
            client.responses.retrieve(created.id)
    third = at["alpha"].responses.create(model=MODEL, previous_response_id=second.id, input="And now?")
    assert third.output_text == "5 messages, the last: And now?"
    assert third.model_extra["store"] is False


@pytest.mark.parametrize("site", ["alpha", "beta"])
def test_what_is_kept_is_its_users_alone(keeping: Mesh, site: str):
    kept = keeping.client(keeping.node("alpha")).responses.create(model=MODEL, input="A secret.", store=True)
    other = keeping.client(keeping.node(site), keeping.tokens["operator"])
    for store_secret in (other.responses.retrieve, other.responses.delete, other.responses.input_items.list):
        with pytest.raises(openai.NotFoundError):
            store_secret(kept.id)
    with pytest.raises(openai.BadRequestError, match="not found"):
        other.responses.create(model=MODEL, input="Tell.", previous_response_id=kept.id)
    assert keeping.client(keeping.node(site)).responses.retrieve(kept.id).id == kept.id


def test_a_request_that_is_run_once_keeps_one_response(keeping: Mesh):
    """Its user finds it at every node, and nobody else does."""
    def store_secret() -> str:
        client = keeping.client(keeping.node("alpha"))
        return client.responses.create(
            model=MODEL, input="A secret.", store=True, extra_headers={"Idempotency-Key": "a secret"}).id

    kept = store_secret()
    assert store_secret() == kept
    assert keeping.client(keeping.node("gamma")).responses.retrieve(kept).id == kept
    with pytest.raises(openai.NotFoundError):
        keeping.client(keeping.node("gamma"), keeping.tokens["operator"]).responses.retrieve(kept)


def test_first_s_routes_keep_and_continue_too(keeping: Mesh, server: ChatServer):
    client = openai.OpenAI(base_url=f"{keeping.node('alpha').api}/resource_server/beta/vllm/v1", api_key=keeping.tokens["user"],
                           timeout=30, max_retries=0)
    first = client.responses.create(model=MODEL, input="My name is Marie.", store=True)
    second = client.responses.create(model=MODEL, input="Who am I?", previous_response_id=first.id)
    assert second.previous_response_id == first.id
    assert "My name is Marie." in [message["content"] for message in server.bodies[-1]["messages"]]


@pytest.mark.parametrize("name", ["resp_1", "chatcmpl-1", NEVER, "resp_" + "x" * 300])
def test_what_was_never_kept_is_not_found(keeping: Mesh, name: str):
    client = keeping.client(keeping.node("beta"))
    with pytest.raises(openai.NotFoundError):
        client.responses.retrieve(name)
    with pytest.raises(openai.BadRequestError, match="not found"):
        client.responses.create(model=MODEL, input="Hello.", previous_response_id=name)


def test_only_a_background_response_is_cancelled(keeping: Mesh):
    responses = keeping.client(keeping.node("alpha")).responses
    with pytest.raises(openai.BadRequestError, match="background"):
        responses.cancel(responses.create(model=MODEL, input="Hello.", store=True).id)
    with pytest.raises(openai.NotFoundError):
        responses.cancel(NEVER)


@pytest.mark.parametrize("stream", [False, True])
def test_a_server_that_has_the_route_is_asked_by_it(keeping: Mesh, native: ChatServer, stream: bool):
    client = keeping.client(keeping.node("alpha"))
    first = client.responses.create(model=NATIVE_MODEL, input="Hello.", store=True)
    answer = client.responses.create(
        model=NATIVE_MODEL, input="And now?", previous_response_id=first.id, store=True, stream=stream, extra_body={"own": 1})
    if stream:
        answers = [event.response for event in answer]
        assert {answer.id for answer in answers} == {answers[0].id}
        answer = answers[-1]
    assert answer.output_text == "3 items"
    assert (answer.id.startswith("resp_alpha_"), answer.previous_response_id) == (True, first.id)
    assert client.responses.retrieve(answer.id).output_text == "3 items"
    sent = native.bodies[-1]
    assert (sent["store"], sent["own"], "previous_response_id" in sent) == (False, 1, False)


def test_data_keeps_its_classes(keeping: Mesh):
    client = keeping.client(keeping.node("alpha"))
    first = client.responses.create(
        model=MODEL, input="The patient is Ada.", store=True, extra_headers={"Mesh-Data-Class": "phi"})
    client.responses.create(model=MODEL, input="Who?", previous_response_id=first.id)
    with pytest.raises(openai.PermissionDeniedError) as refused:
        client.responses.create(model=NATIVE_MODEL, input="Who?", previous_response_id=first.id)
    assert refused.value.code == "data_policy_refused"


def test_data_that_stays_is_not_read_elsewhere(keeping: Mesh):
    own, other = (keeping.client(keeping.node(site)) for site in ("beta", "alpha"))
    kept = own.responses.create(model=MODEL, input="It is 42.", store=True, extra_headers={"Mesh-Data-Class": "secret"})
    for store_secret in (other.responses.retrieve, other.responses.input_items.list,
                lambda name: other.responses.create(model=MODEL, input="Who?", previous_response_id=name)):
        with pytest.raises(openai.PermissionDeniedError) as refused:
            store_secret(kept.id)
        assert refused.value.code == "data_policy_refused"
    assert own.responses.retrieve(kept.id).id == kept.id
    other.responses.delete(kept.id)
    with pytest.raises(openai.NotFoundError):
        own.responses.retrieve(kept.id)


def test_a_keeper_that_is_away_is_named(start_mesh, server: ChatServer, native: ChatServer):
    mesh = start_mesh("responses.json5", CHAT_PORT=server.port, NATIVE_PORT=native.port)
    kept = mesh.client(mesh.node("alpha")).responses.create(model=MODEL, input="Hello.", store=True)
    client = mesh.client(mesh.node("gamma"))
    assert client.responses.retrieve(kept.id).id == kept.id
    mesh.kill(mesh.node("alpha"))
    for store_secret in (client.responses.retrieve, client.responses.delete,
                lambda name: client.responses.create(model=MODEL, input="Hello.", previous_response_id=name)):
        with pytest.raises(openai.InternalServerError, match="site alpha") as away:
            store_secret(kept.id)
        assert away.value.status_code == 503
        assert int(away.value.response.headers["retry-after"]) > 0


def test_nothing_is_kept_where_the_site_does_not_say_so(mesh: Mesh):
    client = mesh.client(mesh.node("alpha"))
    answer = client.responses.create(model="common", input="Hello.", store=True)
    assert answer.model_extra["store"] is False
    with pytest.raises(openai.NotFoundError):
        client.responses.retrieve(answer.id)


def test_a_real_model(real_mesh: Mesh):
    client = real_mesh.client(real_mesh.node("alpha"))
    question = {"model": REAL_MODEL, "input": "Name the capital of France.", "temperature": 0, "max_output_tokens": 40}
    assert "Paris" in client.responses.create(**question).output_text
    with client.responses.stream(**question) as stream:
        text = "".join(event.delta for event in stream if event.type == "response.output_text.delta")
        assert "Paris" in text and stream.get_final_response().output_text == text
