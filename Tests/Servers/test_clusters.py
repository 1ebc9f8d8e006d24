"""A node before real routers of clusters, and beside another client of real vLLM."""

import concurrent.futures
import contextlib
import os
import subprocess
import threading

import httpx
import pytest

from testkit.processes import free_port, wait_for
from testkit.real.programs import INSTALLED, OFFLINE, START_SECONDS, UPSTREAM_MODEL, running
from testkit.rigs.caching_sites import text
from testkit.rigs.job_sites import SECONDS
from testkit.rigs.pooled_sites import USER_TOKENS, PooledSites

pytestmark = pytest.mark.further

DYNAMO_WORKERS = 3
DYNAMO_CONTEXT_TOKENS = 4096
LOOPBACK_VARIABLES = ("DYN_TCP_RPC_HOST", "DYN_TCP_RESPONSE_STREAM_HOST", "DYN_EVENT_PLANE_HOST", "DYN_SYSTEM_HOST")


@pytest.fixture
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


def node_before(stack, folder, url):
    sites = PooledSites(folder, {"gpu": [f"{url}/v1"]}, backend={"upstreamModel": UPSTREAM_MODEL},
                        health={"intervalSeconds": 0.5})
    return stack.enter_context(sites).nodes[0]


def load(node):
    return node.read("/mesh/load")["sites"][0]["models"][0]


def cached_tokens(node, token):
    answer = node.ask(text("secret", 200), headers={"Authorization": f"Bearer {token}"}, max_tokens=1)
    return (answer.raise_for_status().json()["usage"].get("prompt_tokens_details") or {}).get("cached_tokens", 0)


@contextlib.contextmanager
def bypassing_clients(url, count):
    stop = threading.Event()
    body = {"model": UPSTREAM_MODEL, "prompt": "Count.", "max_tokens": 1500, "ignore_eos": True, "stream": True}

    def keep_asking():
        while not stop.is_set():
            with httpx.stream("POST", f"{url}/v1/completions", json=body, timeout=START_SECONDS) as answer:
                any(stop.is_set() for _ in answer.raise_for_status().iter_lines())

    with concurrent.futures.ThreadPoolExecutor(count) as threads:
        clients = [threads.submit(keep_asking) for _ in range(count)]
        try:
            yield
        finally:
            stop.set()
        for client in clients:
            client.result()


def assert_outside_load_is_shown(node, url):
    def requests():
        shown = load(node)
        return shown["running"] + shown["waiting"]

    with bypassing_clients(url, 3):
        wait_for("the node shows the other clients", lambda: requests() >= 3, START_SECONDS)
    wait_for("they have gone", lambda: requests() == 0, START_SECONDS)


def test_a_node_sees_the_other_clients_of_vllm(stack, tmp_path, vllm):
    assert_outside_load_is_shown(node_before(stack, tmp_path, vllm.url), vllm.url)


def test_smg(stack, tmp_path, vllm):
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    command = [INSTALLED / "smg/bin/smg", "launch", "--host", "127.0.0.1", "--port", port, "--prometheus-host",
               "127.0.0.1", "--prometheus-port", free_port(), "--disable-tokenizer-autoload", "--worker-urls", vllm.url]
    stack.enter_context(running(command, f"{url}/readiness", tmp_path, {}))
    node = node_before(stack, tmp_path, url)
    context_tokens = httpx.get(f"{vllm.url}/v1/models").json()["data"][0]["max_model_len"]
    assert node.offer()["contextTokens"] == context_tokens
    assert "chat" in node.offer()["capabilities"]
    first, again, other = [cached_tokens(node, token) for token in (USER_TOKENS[0], USER_TOKENS[0], USER_TOKENS[1])]
    assert (first, other) == (0, 0) and again > 0
    wait_for("the probe", lambda: node.offer().get("probe"), START_SECONDS)
    assert_outside_load_is_shown(node, url)


def start_dynamo(stack, folder):
    """Its workers are simulated. Returns its URL."""
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    environment = {"DYN_FILE_KV": str(folder / "discovery"), **dict.fromkeys(LOOPBACK_VARIABLES, "127.0.0.1")}
    python = INSTALLED / "dynamo/bin/python"
    planes = ["--discovery-backend", "file", "--request-plane", "tcp", "--event-plane", "zmq"]
    frontend = [python, "-m", "dynamo.frontend", "--http-host", "127.0.0.1", "--http-port", port, *planes]
    stack.enter_context(running(frontend, f"{url}/v1/models", folder, environment))
    workers = [python, "-m", "dynamo.mocker", "--model-path", INSTALLED / "chat-model", "--model-name", UPSTREAM_MODEL,
               "--num-workers", DYNAMO_WORKERS, "--max-model-len", DYNAMO_CONTEXT_TOKENS, *planes]
    process = stack.enter_context(
        subprocess.Popen(list(map(str, workers)), env={**os.environ, **OFFLINE, **environment}))
    stack.callback(process.kill)
    wait_for("the model is listed", lambda: httpx.get(f"{url}/v1/models").json()["data"], START_SECONDS)
    return url


def test_dynamo(stack, tmp_path):
    url = start_dynamo(stack, tmp_path)
    node = node_before(stack, tmp_path, url)
    wait_for("all workers count", lambda: load(node)["slots"] == 256 * DYNAMO_WORKERS, SECONDS)
    assert node.offer()["contextTokens"] == DYNAMO_CONTEXT_TOKENS
    answer = node.ask(nvext={"extra_fields": ["worker_id"], "greed_sampling": True}).raise_for_status()
    assert "worker_id" not in answer.text
    assert "[DONE]" in node.ask(stream=True).raise_for_status().text
    message = {"model": "m", "max_tokens": 4, "messages": [{"role": "user", "content": "Hello."}]}
    assert node.client.post("/v1/messages", json=message).raise_for_status().json()["content"]
    response = {"model": "m", "max_output_tokens": 16, "input": "Hello."}
    assert node.client.post("/v1/responses", json=response).raise_for_status().json()["output"]
    assert_outside_load_is_shown(node, url)
