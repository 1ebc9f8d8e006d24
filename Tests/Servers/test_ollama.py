"""A node before real Ollama, which lists `smol` as `smol:latest` and cuts long prompts without saying so."""

import contextlib
import hashlib
import pathlib
from collections.abc import Callable, Iterator

import httpx
import pytest
from federation import CHAT, MESSAGES, MODEL, NOTICE_SECONDS, RESPONSES, Federation, model, request

from testkit.processes import free_port, wait_for
from testkit.real.programs import INSTALLED, SECONDS, UPSTREAM_MODEL, running
from testkit.rigs.harness import ROOT

pytestmark = pytest.mark.further
CONTEXT_TOKENS = 128
# Few bytes for its tokens: an estimate from the size would let it pass.
LONG_TEXT = "7" * (CONTEXT_TOKENS + 20)
# For requests without a limit, such as a chat page's. The small model sometimes rambles for minutes.
DEFAULT_ANSWER_TOKENS = 64


def create_model(url: str, name: str, files: dict[str, pathlib.Path]) -> None:
    digests = {}
    for file, path in files.items():
        content = path.read_bytes()
        digests[file] = f"sha256:{hashlib.sha256(content).hexdigest()}"
        httpx.post(f"{url}/api/blobs/{digests[file]}", content=content, timeout=SECONDS).raise_for_status()
    parameters = {"num_thread": 1, "num_predict": DEFAULT_ANSWER_TOKENS}
    order = {"model": name, "files": digests, "parameters": parameters, "stream": False}
    httpx.post(f"{url}/api/create", json=order, timeout=SECONDS).raise_for_status()


@contextlib.contextmanager
def serving_ollama(folder: pathlib.Path, port: int, context_tokens: int) -> Iterator[str]:
    """With one model. Yields its URL."""
    address = f"127.0.0.1:{port}"
    url = f"http://{address}"
    environment = {"HOME": str(folder), "OLLAMA_NO_CLOUD": "1", "OLLAMA_HOST": address,
                   "OLLAMA_CONTEXT_LENGTH": str(context_tokens)}
    with running([INSTALLED / "ollama/bin/ollama", "serve"], url, folder, environment):
        create_model(url, UPSTREAM_MODEL, {"model.gguf": next((ROOT / ".build-real-llm").rglob("*.gguf"))})
        yield url


@pytest.fixture(scope="module")
def ollama(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with serving_ollama(tmp_path_factory.mktemp("ollama"), free_port(), CONTEXT_TOKENS) as url:
        yield url


@pytest.fixture(scope="module")
def mesh(ollama: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Federation]:
    with Federation(tmp_path_factory.mktemp("mesh"), b=model(ollama, f"{UPSTREAM_MODEL}:latest")) as federation:
        yield federation


def test_a_name_without_its_tag(start: Callable, ollama: str):
    answer = start(b=model(ollama)).infer(CHAT, request(CHAT, 1))
    assert (answer.status_code, answer.json()["model"]) == (200, MODEL)


def test_engine_context_and_abilities_are_found(mesh: Federation):
    answer = mesh.infer(CHAT, request(CHAT, 1))
    assert mesh.record(answer)["variant"]["engine"]["value"] == "Ollama"
    wait_for("the context that it runs with", lambda: mesh.card()["context_tokens"] == CONTEXT_TOKENS, NOTICE_SECONDS)
    assert "chat" in mesh.card()["capabilities"] and "tools" not in mesh.card()["capabilities"]


@pytest.mark.parametrize("path, stream", [(CHAT, False), (CHAT, True), (MESSAGES, False), (RESPONSES, False)])
def test_a_prompt_that_would_be_cut_is_refused(mesh: Federation, path: str, stream: bool):
    assert mesh.infer(path, request(path, 1, stream=stream)).status_code == 200
    answer = mesh.infer(path, request(path, 1, LONG_TEXT, stream=stream))
    assert answer.status_code == 400, answer.text


def test_a_history_that_would_be_cut_is_refused(mesh: Federation):
    """Ollama drops whole messages first, and its `usage` is then far below the context."""
    history = [{"role": "user", "content": LONG_TEXT}, {"role": "assistant", "content": "Yes."},
               {"role": "user", "content": "Hello."}]
    answer = mesh.infer(CHAT, request(CHAT, 1, messages=history))
    assert answer.status_code == 400, answer.text


def test_output_limits_hold(mesh: Federation):
    story = "Tell a long story."
    answer = mesh.infer(CHAT, request(CHAT, 1, story) | {"max_tokens": None, "max_completion_tokens": 3}).json()
    assert (answer["usage"]["completion_tokens"], answer["choices"][0]["finish_reason"]) == (3, "length")
    message = mesh.infer(MESSAGES, request(MESSAGES, 0, story)).json()
    assert (message["content"], message["usage"]["output_tokens"]) == ([], 0)


def test_a_model_that_cannot_think_takes_an_effort(mesh):
    mesh.infer(MESSAGES, request(MESSAGES, 1, output_config={"effort": "high"})).raise_for_status()
    mesh.infer(RESPONSES, request(RESPONSES, 1, reasoning={"effort": "high"})).raise_for_status()


def test_a_replaced_model_is_read_and_probed_again(start, ollama):
    def create(context_tokens, system):
        parameters = {"num_ctx": context_tokens}
        order = {"model": "own", "from": UPSTREAM_MODEL, "parameters": parameters, "system": system, "stream": False}
        httpx.post(f"{ollama}/api/create", json=order, timeout=SECONDS).raise_for_status()

    def offer():
        return mesh.get("/mesh/catalog").json()["models"][0]["sites"][0]

    def probed_tokens():
        mesh.infer(CHAT, request(CHAT, 1)).raise_for_status()
        results = wait_for("the probe", lambda: offer().get("probe"), SECONDS)
        assert results["faults"] == []
        return results["promptTokens"]["question"]

    create(512, "Be brief.")
    mesh = start(probes=True, b=model(ollama, "own"))
    before = probed_tokens()
    create(1024, "Be brief, and always be polite.")
    wait_for("the new context", lambda: offer()["contextTokens"] == 1024, NOTICE_SECONDS)
    assert probed_tokens() > before
