"""What a node learns from vLLM and SGLang, and the routes that their users have."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest

from testkit.inference.engines import CONTEXT_TOKENS, KEY, Engines
from testkit.processes import wait_for
from testkit.rigs.harness import Mesh, write_topology


@pytest.fixture(scope="module")
def engines() -> Iterator[Engines]:
    running = Engines()
    with pytest.MonkeyPatch.context() as patch:
        # As it is when it was read from a file.
        patch.setenv("VLLM_KEY", f"{KEY}\r\n")
        yield running
    running.close()


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory, engines: Engines) -> Iterator[Mesh]:
    folder = tmp_path_factory.mktemp("engines")
    with Mesh(write_topology("engines.json5", folder, **engines.urls), folder) as running:
        yield running


def post(mesh: Mesh, path: str, model: str, **fields: object) -> httpx.Response:
    """As Python's `requests` sends it: all but ASCII is escaped."""
    return mesh.post(mesh.node("alpha"), path, content=json.dumps({"model": model, **fields}))


def said(content: object) -> list[dict]:
    return [{"role": "user", "content": content}]


@pytest.mark.parametrize("model, path, at_server", [
    ("pooler@beta", "/v2/rerank", "/v1/rerank"), ("pooler@beta", "/score", "/v1/score"),
    ("pooler@beta", "/pooling", "/pooling"), ("pooler@beta", "/classify", "/classify"),
    ("sglang", "/v1/tokenize", "/tokenize"), ("vllm", "/v1/detokenize", "/detokenize"),
])
def test_routes_are_found_by_probing(mesh: Mesh, model: str, path: str, at_server: str):
    assert post(mesh, path, model, input="tide").json().get("path") == at_server


@pytest.mark.parametrize("model, path, fields, lacks", [
    ("pooler", "/v1/chat/completions", {"messages": said("Hi.")}, "chat"),
    ("vllm", "/v1/embeddings", {"input": "tide"}, "embeddings"),
    ("vllm", "/classify", {"input": "tide"}, "pooling"),
    ("sglang", "/v1/chat/completions", {"messages": said([{"type": "image_url", "image_url": {"url": "x"}}])}, "images")
])
def test_what_a_model_lacks_is_named(mesh: Mesh, model: str, path: str, fields: dict, lacks: str):
    answer = post(mesh, path, model, **fields)
    assert answer.status_code == 400 and lacks in answer.json()["error"]["message"]
    assert lacks not in mesh.get(f"/v1/models/{model}", "user").json()["capabilities"]


def test_sglang_tells_its_load_and_is_not_asked_for_its_health(start_mesh, engines: Engines):
    # A mesh of its own: every answer carries a newer load, which counts only what came through the node.
    mesh = start_mesh("engines.json5", **engines.urls)

    def load() -> list[tuple[int, int]]:
        nodes = mesh.get("/mesh/load").json()["sites"]
        return [(one["running"], one["waiting"]) for node in nodes for one in node["models"] if one["id"] == "sglang"]

    wait_for("the server's load is shown", lambda: load() == [(3, 2)], 30)
    assert "/health" in engines.servers["vllm"].fetched_paths
    assert "/health" not in engines.servers["sglang"].fetched_paths


def test_a_full_queue_is_no_failure_and_a_path_no_variant(mesh: Mesh, engines: Engines):
    engines.full.add("east")
    for text in "abc":
        assert post(mesh, "/v1/embeddings", "pooler", input=text).headers["X-Mesh-Site"] == "beta"
    engines.full.clear()
    assert post(mesh, "/v1/embeddings", "pooler", input="tide").headers["X-Mesh-Site"] == "alpha"


def test_counting_does_not_queue(mesh: Mesh, engines: Engines):
    with ThreadPoolExecutor() as pool:
        held = pool.submit(post, mesh, "/v1/chat/completions", "vllm", messages=said("HOLD"))
        try:
            assert engines.holding.wait(30)
            # Greek: two bytes a letter, six as it is sent.
            text = "\u03b1" * 2000
            for counted in (post(mesh, "/v1/messages/count_tokens", "vllm", messages=said(text)),
                            post(mesh, "/v1/responses/input_tokens", "vllm", input=text)):
                assert 1000 <= counted.json()["input_tokens"] < 1100
            assert post(mesh, "/tokenize", "vllm", prompt=text).status_code == 200
        finally:
            engines.released.set()
        assert held.result().status_code == 200


@pytest.mark.parametrize("text, fields, status", [
    pytest.param("\u05e9" * 8 * CONTEXT_TOKENS, {}, 200, id="may fit"),
    pytest.param("tide " * 20 * CONTEXT_TOKENS, {}, 400, id="cannot fit"),
    pytest.param("tide " * 20 * CONTEXT_TOKENS, {"truncate_prompt_tokens": 100}, 200, id="truncated"),
    pytest.param("tide " * 20 * CONTEXT_TOKENS, {"truncate_prompt_tokens": -1}, 200, id="truncated to the context"),
])
def test_only_what_cannot_fit_is_refused(mesh: Mesh, text: str, fields: dict, status: int):
    assert post(mesh, "/v1/embeddings", "pooler@beta", input=text, **fields).status_code == status


@pytest.mark.parametrize("path", ["/v1/embeddings", "/v1/rerank", "/v1/score"])
def test_batches(mesh: Mesh, path: str):
    client = mesh.client(mesh.node("alpha"))
    line = {"custom_id": "a", "method": "POST", "url": path, "body": {"model": "pooler@beta", "input": "tide"}}
    file = client.files.create(file=("in.jsonl", json.dumps(line).encode()), purpose="batch")
    name = client.batches.create(input_file_id=file.id, endpoint=path, completion_window="24h").id
    wait_for("the batch is complete", lambda: client.batches.retrieve(name).status == "completed", 60)
    batch = client.batches.retrieve(name)
    assert client.files.content(batch.output_file_id).json()["response"]["body"]["path"] == path
    assert batch.usage.input_tokens == 7
