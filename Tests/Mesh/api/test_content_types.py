"""A body that a node has read as JSON goes on as `application/json`, whatever the client declared."""

import json
from collections.abc import Iterator

import httpx
import pytest

from testkit.inference.recording_server import MODEL, RecordingServer
from testkit.rigs.pair import CHAT, Pair, question

JSON = "application/json"
#: What `curl -d` declares.
FORM = "application/x-www-form-urlencoded"
DECLARED = [[], [FORM], ["text/plain"], ["Application/JSON ; charset=utf-8"], ["text/plain", JSON], [JSON, JSON],
            ["multipart/form-data; boundary=b"]]
BODIES = {
    **dict.fromkeys([CHAT, "/v1/messages", "/v1/messages/count_tokens", "/openai/deployments/m/chat/completions",
                     "/resource_server/serving/vllm/v1/chat/completions"], question(CHAT)),
    **dict.fromkeys(["/v1/responses", "/v1/responses/input_tokens", "/v1/responses/compact", "/v1/embeddings",
                     "/classify", "/pooling", "/v1/audio/speech"], {"model": "m", "input": "Hello."}),
    **dict.fromkeys(["/v1/completions", "/tokenize", "/v1/images/generations"], {"model": "m", "prompt": "Hello."}),
    **dict.fromkeys(["/v1/rerank", "/v1/score", "/detokenize"], {"model": "m"}),
}


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    with Pair(tmp_path_factory.mktemp("types"), model=MODEL, server=RecordingServer(has_native_routes=True)) as pair:
        yield pair


def post(node: httpx.Client, path: str, body: dict, declared: list[str]) -> httpx.Response:
    return node.post(path, content=json.dumps(body), headers=[("Content-Type", value) for value in declared])


@pytest.mark.parametrize("declared", DECLARED, ids=str)
@pytest.mark.parametrize("site", ["serving", "entry"])
def test_any_declared_type(pair: Pair, site: str, declared: list[str]):
    answer = post(getattr(pair, site), CHAT, question(CHAT), declared)
    assert pair.server.received(answer).content_types == [JSON]


@pytest.mark.parametrize("path", BODIES)
def test_every_route(pair: Pair, path: str):
    assert pair.server.received(post(pair.entry, path, BODIES[path], [FORM])).content_types == [JSON]


def test_a_large_body_and_its_next_turn(pair: Pair):
    """Between nodes, the second is sent as its difference from the first."""
    for words in (30_000, 30_001):
        answer = post(pair.entry, CHAT, question(CHAT, "word " * words), [FORM])
        assert pair.server.received(answer).content_types == [JSON]


@pytest.mark.parametrize("path", ["/v1/audio/transcriptions", "/v1/images/edits"])
def test_a_form_keeps_its_type(pair: Pair, path: str):
    answer = pair.entry.post(path, data={"model": "m"}, files={"file": ("a.wav", b"RIFF")})
    assert pair.server.received(answer).content_types == [answer.request.headers["Content-Type"]]
