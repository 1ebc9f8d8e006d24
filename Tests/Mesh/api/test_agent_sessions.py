"""What keeps a coding agent's session going: free counts, compaction, errors that it recovers from, and signals."""

import contextlib
import select
import socket
import threading

import anthropic
import httpx
import openai
import pytest

from testkit.clients.chat import CHAT, bearer, chat_body
from testkit.clients.local_proxy import connected
from testkit.clients.user import User
from testkit.inference.server_stand_in import USAGE, StandIn, chunk, completion
from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Federation
from testkit.rigs.lone_node import entry, lone_node
from testkit.rigs.nodes import TOKENS

QUESTION = [{"role": "user", "content": "Find the sample."}]
PICTURE = {"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": "iVBORw0KGgo="}}


@contextlib.contextmanager
def two_sites(folder, **settings):
    """The users are at `b`, and the model at `a`."""
    with contextlib.closing(StandIn()) as server:
        model = entry(server, capabilities=["chat", "tools", "images"])
        with Federation(folder, None, [model], [], [], health={"intervalSeconds": 0.2}, **settings) as sites:
            sites.server = server
            sites.b.await_state("running")
            sites.claude = anthropic.Anthropic(base_url=sites.b.api, api_key=TOKENS["user"], max_retries=0)
            sites.openai = openai.OpenAI(base_url=f"{sites.b.api}/v1", api_key=TOKENS["user"], max_retries=0)
            yield sites


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with two_sites(tmp_path_factory.mktemp("sessions")) as sites:
        yield sites


@pytest.fixture
def sites(running):
    yield running
    running.server.script = None


def test_counting_tokens_is_free_at_both_sites(tmp_path):
    limits = {"requestsPerMinute": 2, "tokensPerDay": 100}
    quotas = [{"name": "users", "each": "user", **limits}, {"name": "guests", "each": "peer", **limits}]
    with two_sites(tmp_path, quotas=quotas) as sites:
        for _ in range(5):
            assert sites.claude.messages.count_tokens(model="m", messages=QUESTION).input_tokens == 36
            assert sites.openai.responses.input_tokens.count(model="m", input=QUESTION).input_tokens == 36
        assert sites.b.ask().status_code == 200
        for node, scope in ((sites.b, "entered"), (sites.a, "served")):

            def booked(node=node, scope=scope):
                [row] = node.read(f"/mesh/usage?scope={scope}")["rows"]
                return row if row["requests"] == 11 else None

            row = wait_for("all are in the books", booked, SECONDS)
            assert row["inputTokens"] + row["outputTokens"] == sum(USAGE.values())


def test_a_count_is_estimated_while_the_model_does_not_run(tmp_path):
    with two_sites(tmp_path) as sites:
        sites.server.close()
        wait_for("it is down", lambda: sites.b.offer()["state"] != "running", SECONDS)
        long = [{"role": "user", "content": "word" * 1000}]
        assert 1000 <= sites.claude.messages.count_tokens(model="m", messages=long).input_tokens < 1100
        assert sites.openai.responses.input_tokens.count(model="m", input=long).object == "response.input_tokens"


@pytest.mark.parametrize("stream", [False, True])
def test_a_trigger_gives_one_compaction(sites, stream):
    request = {"model": "m", "input": [*QUESTION, {"type": "compaction_trigger"}]}
    if stream:
        events = list(sites.openai.responses.create(**request, stream=True))
        assert [event.sequence_number for event in events] == list(range(len(events)))
        output = [event.item for event in events if event.type == "response.output_item.done"]
        assert output == events[-1].response.output
    else:
        output = sites.openai.responses.create(**request).output
    assert [item.type for item in output] == ["compaction"]
    sites.openai.responses.create(model="m", input=[output[0].to_dict(), *QUESTION])
    assert "One two" in str(sites.server.generated[-1]["messages"])


def test_a_trigger_needs_a_conversation(sites):
    with pytest.raises(openai.BadRequestError, match="`input` is missing"):
        sites.openai.responses.create(model="m", input=[{"type": "compaction_trigger"}])


def test_codex_may_search_for_tools(sites):
    assert sites.b.client.get("/v1/codex/models").json()["models"][0]["supports_search_tool"] is True


def test_a_refusal_is_no_ordinary_end(sites):
    def decline(handler, body):
        message = {"role": "assistant", "content": None, "refusal": "I decline."}
        if body.get("stream"):
            handler.events([{"choices": [{"index": 0, "delta": message}]}, chunk("", "stop"), "[DONE]"])
        else:
            handler.answer(200, completion(choices=[{"index": 0, "message": message, "finish_reason": "stop"}]))

    sites.server.script = decline
    request = {"model": "m", "max_tokens": 9, "messages": QUESTION}
    with sites.claude.messages.stream(**request) as stream:
        messages = [stream.get_final_message(), sites.claude.messages.create(**request)]
    assert [(message.stop_reason, message.content[0].text) for message in messages] == [("refusal", "I decline.")] * 2


def test_too_many_images_are_refused_in_the_words_that_claude_code_knows(sites):
    limit = "At most 4 image(s) may be provided in one prompt."
    sites.server.script = lambda handler, _: handler.refuse(400, limit)
    with pytest.raises(anthropic.BadRequestError) as refused:
        sites.claude.messages.create(model="m", max_tokens=9, messages=[{"role": "user", "content": [PICTURE] * 5}])
    assert refused.value.body["error"]["message"] == f"Too much media: {limit}"


def test_a_request_that_its_client_has_left_ends_through_connect(tmp_path):
    """The node would wait for an hour for any other client's retry."""
    has_ended = threading.Event()

    def wait_for_the_end(handler, _):
        if select.select([handler.connection], [], [], SECONDS)[0]:
            has_ended.set()

    user = User(tmp_path)
    user.environment["MESHNODE_TOKEN"] = TOKENS["user"]
    with (
        lone_node(tmp_path, idempotency={"patienceSeconds": 3600}) as node,
        connected(user, "--node", node.api) as local,
    ):
        node.await_state("running")
        node.server.script = wait_for_the_end
        request = httpx.Request(
            "POST", local.url.removesuffix("/v1") + CHAT, json=chat_body("m"), headers=bearer(local.key)
        )
        with socket.create_connection((request.url.host, request.url.port)) as client:
            fields = "".join(f"{name}: {value}\r\n" for name, value in request.headers.items())
            client.sendall(f"POST {CHAT} HTTP/1.1\r\n{fields}\r\n".encode() + request.content)
            wait_for("the server has it", lambda: node.server.generated, SECONDS)
        assert has_ended.wait(SECONDS)
