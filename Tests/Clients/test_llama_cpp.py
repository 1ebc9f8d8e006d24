"""A node before llama.cpp's own server in router mode, with a real model."""

import json
import os
import pathlib
import signal
import subprocess
from collections.abc import Iterator

import anthropic
import httpx
import pytest

from testkit.processes import free_port, wait_for
from testkit.rigs.harness import ROOT, Mesh, write_topology

CONTEXT_TOKENS = 2048
SECONDS = 120


@pytest.fixture(scope="module")
def port(installed: pathlib.Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    folder, port = tmp_path_factory.mktemp("models"), free_port()
    for name in ("used", "unused"):
        (folder / f"{name}.gguf").symlink_to(next((ROOT / ".build-real-llm").rglob("*.gguf")))
    with (folder / "log").open("wb") as log, subprocess.Popen(
            [installed / "conda/bin/llama-server", "--models-dir", folder, "--port", str(port), "--ctx-size",
             str(CONTEXT_TOKENS), "--parallel", "1", "--threads", "1", "--metrics"],
            stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True) as server:
        try:
            wait_for("llama.cpp answers", lambda: httpx.get(f"http://127.0.0.1:{port}/health").is_success, SECONDS)
            yield port
        finally:
            os.killpg(server.pid, signal.SIGKILL)


@pytest.fixture(scope="module")
def mesh(port: int, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mesh]:
    """The model `used` was loaded for a request."""
    folder = tmp_path_factory.mktemp("router")
    with Mesh(write_topology("router.json5", folder, PORT=port), folder) as running:
        alpha = running.node("alpha")
        wait_for("the model is known", lambda: running.states(alpha, "used") == {"beta": "stopped"}, SECONDS)
        answer = running.chat(alpha, "used")
        assert answer.status_code == 200, answer.text
        yield running


@pytest.fixture
def claude(mesh: Mesh) -> anthropic.Anthropic:
    return anthropic.Anthropic(
        base_url=mesh.node("alpha").api, api_key=mesh.tokens["user"], max_retries=0, timeout=SECONDS)


def test_only_what_was_asked_for_is_loaded(mesh: Mesh, port: int):
    assert mesh.get("/v1/models/used", "user").json()["context_tokens"] == CONTEXT_TOKENS
    assert mesh.states(mesh.node("alpha"), "unused") == {"beta": "stopped"}
    listed = httpx.get(f"http://127.0.0.1:{port}/v1/models").json()["data"]
    assert {model["id"]: model["status"]["value"] for model in listed} == {"used": "loaded", "unused": "unloaded"}


def test_an_image_is_refused_by_name(claude: anthropic.Anthropic):
    image = {"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": "iVBORw0KGgo="}}
    with pytest.raises(anthropic.BadRequestError, match="does not support image input"):
        claude.messages.create(model="used", max_tokens=4, messages=[{"role": "user", "content": [image]}])


def test_a_document_reaches_the_model(claude: anthropic.Anthropic):
    document = {"type": "document", "source": {"type": "text", "media_type": "text/plain", "data": "tide " * 100}}
    turn = {"role": "user", "content": [document, {"type": "text", "text": "What is this?"}]}
    usage = claude.messages.create(model="used", max_tokens=2, messages=[turn]).usage
    assert usage.input_tokens + (usage.cache_read_input_tokens or 0) > 100


def test_an_assistants_message_is_continued(claude: anthropic.Anthropic):
    turns = [{"role": "user", "content": "Count to ten."}, {"role": "assistant", "content": "1, 2, 3, 4,"}]
    asked = {"model": "used", "max_tokens": 3, "messages": turns, "extra_body": {"temperature": 0}}
    assert claude.messages.create(**asked).content[0].text.startswith(" 5")
    with claude.messages.stream(**asked) as stream:
        assert stream.get_final_text().startswith(" 5")


def test_tokens_are_counted_as_the_server_does(mesh: Mesh):
    client = mesh.client(mesh.node("alpha"))
    asked = {"model": "used", "instructions": "Be brief.", "input": "Name a river."}
    counted = client.responses.input_tokens.count(**asked).input_tokens
    assert counted == client.responses.create(max_output_tokens=2, **asked).usage.input_tokens


def test_the_server_decides_what_fits(mesh: Mesh):
    def post_without_content_type(text: str) -> httpx.Response:
        body = {"model": "used", "max_tokens": 1, "messages": [{"role": "user", "content": text}]}
        return mesh.post(mesh.node("alpha"), "/v1/chat/completions", content=json.dumps(body))

    assert post_without_content_type("-" * 9 * CONTEXT_TOKENS).status_code == 200
    refused = post_without_content_type("7" * 2 * CONTEXT_TOKENS)
    assert refused.status_code == 400 and "context" in refused.text


def test_embeddings_of_a_server_that_has_none(mesh: Mesh):
    answer = mesh.post(mesh.node("alpha"), "/v1/embeddings", json={"model": "used", "input": "tide"})
    assert answer.status_code == 400 and "embeddings" in answer.json()["error"]["message"]
