"""A lab that used Ollama before: its clients, its open port and its slots. Tests/Servers has the real programs."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from testkit.inference.server_stand_in import CONTEXT_TOKENS, completion
from testkit.processes import wait_for
from testkit.rigs.lab import OLLAMA_PORT, SECONDS, Lab, stand_in_ollama
from testkit.rigs.lone_node import lone_node
from testkit.rigs.nodes import TOKENS


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with lone_node(tmp_path_factory.mktemp("node"), "ollama") as node:
        yield node


@pytest.mark.parametrize(
    ("path", "instead"),
    [("/api/chat", "/v1/chat/completions"), ("/v1/api/embed", "/v1/embeddings"), ("/api/tags", "/v1/models")],
)
def test_its_routes_name_what_to_use(node, path, instead):
    answer = node.call("no-key", path, json={})
    assert answer.status_code == 404 and f"use {instead} " in answer.json()["error"]


def test_only_its_command_line_finds_the_root(node):
    assert node.client.head("/", headers={"User-Agent": "ollama/0.24.0"}).status_code == 200
    assert node.client.head("/").status_code == 404
    assert node.client.get("/api/other").json()["error"]["code"] == "unknown_route"


def test_only_a_busy_model_takes_slots_from_another(node):
    server = node.server
    server.cards = [{"id": "a"}, {"id": "b"}]
    server.pages["/api/ps"] = {"models": [{"name": "a"}, {"name": "b"}]}
    server.script = lambda handler, _: server.released.wait(SECONDS) and handler.answer(200, completion())
    node.configure(models=[{"discover": "*", "backend": {"kind": "openai", "url": server.url}}])

    def await_slots(count):
        line = f'meshnode_admission_slots{{model="a"}} {count}\n'
        wait_for(line, lambda: line in node.metrics(), SECONDS)

    await_slots(4)
    with ThreadPoolExecutor() as pool:
        pool.submit(node.chat, TOKENS["user"], "b")
        await_slots(2)
        server.released.set()
    await_slots(4)


@pytest.mark.parametrize(("words", "status"), [(1, 200), (2 * CONTEXT_TOKENS, 400)])
def test_a_first_request_meets_the_context_that_its_load_reveals(tmp_path, words, status):
    with lone_node(tmp_path, "ollama", models=[]) as node:
        node.server.cards = [{"id": "new:latest"}]
        node.configure(models=[{"id": "new", "backend": {"kind": "openai", "url": node.server.url}}])
        node.await_state("stopped", "new")
        messages = [{"role": "user", "content": "a " * words}]
        answer = node.chat(TOKENS["user"], "new", messages=messages, max_tokens=CONTEXT_TOKENS)
        assert answer.status_code == status, answer.text


def test_doctor_finds_its_port_open(tmp_path):
    with Lab(tmp_path) as lab, stand_in_ollama(lab, "smol"):
        workstation = lab.workstation
        workstation.start("share")
        assert "without a key" not in workstation.attempt("doctor").stdout
        with workstation.host.entered():
            lab.enter_context(socket.create_server((workstation.host.address, OLLAMA_PORT)))
        said = workstation.attempt("doctor").stdout
        assert f"{workstation.host.address}:{OLLAMA_PORT} without a key" in said and "OLLAMA_HOST=127.0.0.1" in said
