"""Two users of different models at real Ollama and llama.cpp's real router, and real llama.cpp in a shared job."""

import collections
import concurrent.futures
import contextlib
import hashlib
import pathlib
from collections.abc import Callable, Iterator

import httpx
import pytest
from federation import CHAT, QUESTION

from testkit.processes import free_port, wait_for
from testkit.real.programs import INSTALLED, SECONDS, running
from testkit.real.real_models import LLAMA_SERVER, llama_tenants, take_turns, weights_file
from testkit.rigs.job_sites import Node, Sites
from testkit.rigs.linked_sites import LinkedSites
from testkit.rigs.shared_sites import SharedSites

pytestmark = pytest.mark.further
#: Long enough for the node to have Ollama check its length.
LONG_QUESTION = QUESTION + " " * 4096
REQUESTS_OF_EACH_USER = 4
UNLOAD_SECONDS = 90


def distinct_weights(letter: str) -> bytes:
    """Models with the same weights would share their place in memory.

    Only the lowest byte of the last float32 differs. With a wild value, a JSON schema crashes Ollama's sampler."""
    weights = bytearray(weights_file().read_bytes())
    weights[-4] = ord(letter)
    return bytes(weights)


@contextlib.contextmanager
def ollama(folder: pathlib.Path, room: int) -> Iterator[str]:
    address = f"127.0.0.1:{free_port()}"
    url = f"http://{address}"
    environment = {"HOME": str(folder), "OLLAMA_NO_CLOUD": "1", "OLLAMA_HOST": address,
                   "OLLAMA_MAX_LOADED_MODELS": str(room), "OLLAMA_CONTEXT_LENGTH": "4096"}
    with running([INSTALLED / "ollama/bin/ollama", "serve"], url, folder, environment):
        for name in "ab":
            weights = distinct_weights(name)
            digest = f"sha256:{hashlib.sha256(weights).hexdigest()}"
            httpx.post(f"{url}/api/blobs/{digest}", content=weights, timeout=SECONDS).raise_for_status()
            httpx.post(f"{url}/api/create", timeout=SECONDS, json={
                "model": name, "files": {"model.gguf": digest}, "parameters": {"num_thread": 1}, "stream": False,
            }).raise_for_status()
        yield url


@contextlib.contextmanager
def router(folder: pathlib.Path, room: int) -> Iterator[str]:
    (folder / "models").mkdir()
    for name in "abc":
        (folder / f"models/{name}.gguf").symlink_to(weights_file())
    url = f"http://127.0.0.1:{(port := free_port())}"
    command = [LLAMA_SERVER, "--models-dir", folder / "models", "--models-max", room, "--port", port, "--threads", 1]
    with running(command, f"{url}/v1/models", folder, {"HOME": str(folder)}):
        yield url


@contextlib.contextmanager
def node_before(url: str, folder: pathlib.Path, names: str = "ab") -> Iterator[Node]:
    models = [{"id": name, "backend": {"kind": "openai", "url": f"{url}/v1"}} for name in names]
    with Sites(folder, []) as sites:
        sites.gpu.reload(models=models)
        for name in names:
            sites.gpu.await_state("stopped", name)
        yield sites.gpu


def ask_as_two_users(post: Callable[..., httpx.Response], question: str) -> collections.Counter:
    """Each asks one model. Returns how often each status came."""
    def statuses_for(name: str) -> list[int]:
        body = {"model": name, "messages": [{"role": "user", "content": question}], "max_tokens": 16}
        return [post(CHAT, json=body).status_code for _ in range(REQUESTS_OF_EACH_USER)]

    with concurrent.futures.ThreadPoolExecutor() as users:
        return collections.Counter(status for statuses in users.map(statuses_for, "ab") for status in statuses)


def ollama_loads(folder: pathlib.Path) -> int:
    return (folder / "server.log").read_text().count('msg="starting runner"')


def unload(url: str, name: str, seen_by: Node) -> None:
    """Asks Ollama repeatedly: a probe's question that is already on its way keeps the model loaded."""
    def try_unload() -> bool:
        httpx.post(f"{url}/api/generate", json={"model": name, "keep_alive": 0}, timeout=SECONDS).raise_for_status()
        return seen_by.offer(name)["state"] == "stopped"

    wait_for(f"{name} is stopped", try_unload, UNLOAD_SECONDS)


def test_a_linked_federation_loads_models_at_ollama(tmp_path):
    with ollama(tmp_path, room=1) as url, LinkedSites(tmp_path) as sites:
        _, guest = sites.lend([{"id": name, "backend": {"kind": "openai", "url": f"{url}/v1"}} for name in "ab"])
        for name in "ab":
            guest.await_state("stopped", name)
        assert ask_as_two_users(guest.client.post, QUESTION) == {200: 2 * REQUESTS_OF_EACH_USER}
        for name in "ab":
            unload(url, name, seen_by=guest)
        answer = guest.ask(name="a")
        assert (answer.status_code, answer.headers["x-mesh-site"]) == (200, "south:lab")


def test_ollama_loads_at_most_half_as_often_as_when_it_is_asked_directly(tmp_path, record_property):
    with ollama(tmp_path, room=1) as url:
        with node_before(url, tmp_path) as node:
            before = ollama_loads(tmp_path)
            assert ask_as_two_users(node.client.post, LONG_QUESTION) == {200: 2 * REQUESTS_OF_EACH_USER}
            behind_node = ollama_loads(tmp_path) - before
            wait_for("one is loaded", lambda: {node.offer(name)["state"] for name in "ab"} == {"running", "stopped"},
                     SECONDS)
        with httpx.Client(base_url=url, timeout=SECONDS) as client:
            ask_as_two_users(client.post, LONG_QUESTION)
        directly = ollama_loads(tmp_path) - before - behind_node
    record_property("loads at Ollama, behind a node and directly", f"{behind_node}, {directly}")
    assert 0 < behind_node <= directly / 2


def test_models_that_fit_into_ollama_together_run_together(tmp_path):
    with ollama(tmp_path, room=2) as url, node_before(url, tmp_path) as node:
        assert ask_as_two_users(node.client.post, QUESTION) == {200: 2 * REQUESTS_OF_EACH_USER}
        for name in "ab":
            node.await_state("running", name)
        before = ollama_loads(tmp_path)
        assert ask_as_two_users(node.client.post, QUESTION) == {200: 2 * REQUESTS_OF_EACH_USER}
        assert ollama_loads(tmp_path) == before and node.log.count("is started for") == 2


def test_no_request_fails_at_the_router(tmp_path):
    with router(tmp_path, room=1) as url, node_before(url, tmp_path) as node:
        for _ in range(2):
            assert ask_as_two_users(node.client.post, QUESTION) == {200: 2 * REQUESTS_OF_EACH_USER}


def test_the_router_drops_an_idle_model_and_not_the_one_that_began_longest_ago(tmp_path):
    with router(tmp_path, room=2) as url, node_before(url, tmp_path, "abc") as node:
        body = {"model": "a", "messages": [{"role": "user", "content": QUESTION}], "max_tokens": 4000,
                "ignore_eos": True, "stream": True}
        with node.client.stream("POST", CHAT, json=body) as stream:
            lines = stream.iter_lines()
            next(line for line in lines if '"content"' in line)
            assert [node.ask(name=name).status_code for name in "bc"] == [200, 200]
            states = {card["id"]: card["status"]["value"] for card in httpx.get(f"{url}/v1/models").json()["data"]}
            assert states == {"a": "loaded", "b": "unloaded", "c": "loaded"}


def test_six_models_take_turns_on_the_nodes_own_machine(tmp_path, record_property):
    with SharedSites(tmp_path, llama_tenants(tmp_path)) as sites:
        answers, failures = take_turns(sites, until=lambda: len(sites.starts()) > 12)
        record_property("six models, locally: answers and loads", f"{answers}, {len(sites.starts())}")
        assert failures == []
