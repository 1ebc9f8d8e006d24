"""vLLM with models that generate nothing: embeddings and reranking."""

import json
from collections.abc import Callable, Iterator

import pytest
from federation import model

from testkit.real.programs import Vllm, vllm_serving

pytestmark = pytest.mark.further
POOLING = ["--runner", "pooling"]
TEXTS = ["The tide is high.", "Rome is in Italy."]


@pytest.fixture(scope="module")
def embedding(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vllm]:
    with vllm_serving("embedding-model", POOLING, tmp_path_factory.mktemp("vllm"), "EMBEDDING_VLLM_URL") as server:
        yield server


@pytest.fixture(scope="module")
def reranking(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vllm]:
    with vllm_serving("reranking-model", POOLING, tmp_path_factory.mktemp("vllm"), "RERANKING_VLLM_URL") as server:
        yield server


@pytest.mark.parametrize("encoding", ["float", "base64"])
def test_embeddings_are_counted(start: Callable, embedding: Vllm, encoding: str):
    mesh, body = start(b=model(embedding.url)), {"input": TEXTS[0], "encoding_format": encoding}
    direct, answer = embedding.post("/v1/embeddings", body).json(), mesh.infer("/v1/embeddings", body)
    mesh.assert_counted(answer, direct["usage"]["prompt_tokens"], 0)
    assert answer.json()["data"] == direct["data"]


def test_embeddings_as_bytes_keep_their_metadata(start: Callable, embedding: Vllm):
    mesh, body = start(b=model(embedding.url)), {"input": TEXTS[0], "encoding_format": "bytes"}
    direct, answer = embedding.post("/v1/embeddings", body), mesh.infer("/v1/embeddings", body)
    metadata = json.loads(direct.headers["metadata"])
    assert answer.content == direct.content
    assert json.loads(answer.headers["metadata"])["data"] == metadata["data"]
    mesh.assert_counted(answer, metadata["usage"]["prompt_tokens"], 0)


@pytest.mark.parametrize("path, body", [
    ("/v1/rerank", {"query": "Where is Rome?", "documents": TEXTS * 20}),
    ("/v1/score", {"text_1": "Where is Rome?", "text_2": TEXTS})], ids=["rerank", "score"])
def test_reranking_is_counted(start: Callable, reranking: Vllm, path: str, body: dict):
    mesh = start(b=model(reranking.url))
    mesh.assert_counted(mesh.infer(path, body), reranking.post(path, body).json()["usage"]["total_tokens"], 0)
