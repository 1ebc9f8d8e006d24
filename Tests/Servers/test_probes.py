"""Probes find real vLLM and llama.cpp with a wrong template or without a tool parser, and leave sound ones alone."""

import contextlib

import pytest
from federation import CHAT, TOOLS, model, request

from testkit.processes import free_port, wait_for
from testkit.real.programs import CHAT_OPTIONS, SECONDS, UPSTREAM_MODEL, running, vllm_serving
from testkit.real.real_models import LLAMA_SERVER, weights_file

pytestmark = pytest.mark.further
SOUND_STARTS = 50
OTHER_TEMPLATE = "{% for turn in messages %}### {{ turn.role }}: {{ turn.content }}\n{% endfor %}### assistant:"
PARSER = ["--enable-auto-tool-choice", "--tool-call-parser", "hermes"]


@contextlib.contextmanager
def llama_cpp(folder, *options):
    port = free_port()
    command = [LLAMA_SERVER, "--model", weights_file(), "--alias", UPSTREAM_MODEL, "--port", port, "--threads", 1]
    with running([*command, "--ctx-size", 2048, *options], f"http://127.0.0.1:{port}/health", folder, {}):
        yield f"http://127.0.0.1:{port}"


def offers(mesh):
    [found] = mesh.get("/mesh/catalog", node=mesh.node("a")).json()["models"]
    return {offer["site"]: offer for offer in found["sites"]}


def findings_once_probed(mesh):
    wait_for("all are probed", lambda: all("probe" in offer for offer in offers(mesh).values()), SECONDS)
    findings = mesh.get("/mesh/health", node=mesh.node("a")).json()["findings"]
    return [f"{finding['what']}: {finding['advice']}" for finding in findings if finding["name"] in ("probe", "name")]


def assert_parser_is_missed(start, sound_url, faulty_url, option):
    mesh = start(probes=True, b=model(sound_url), c=model(faulty_url))
    [finding] = [finding for finding in findings_once_probed(mesh) if "no parser" in finding]
    assert "at c/" in finding and option in finding
    assert mesh.infer(CHAT, request(CHAT, 1, tools=TOOLS[CHAT]), at="c").headers["x-mesh-site"] == "b"


def assert_template_is_noticed(start, sound_url, faulty_url):
    findings = findings_once_probed(start(probes=True, b=model(sound_url), c=model(faulty_url)))
    [finding] = [finding for finding in findings if "different chat templates" in finding]
    assert "--chat-template" in finding


def test_vllm_without_its_tool_parser(start, vllm, plain_vllm):
    assert_parser_is_missed(start, vllm.url, plain_vllm.url, "--tool-call-parser")


def test_llama_cpp_without_its_tool_parser(start, vllm, tmp_path):
    with llama_cpp(tmp_path, "--no-jinja") as url:
        assert_parser_is_missed(start, vllm.url, url, "--jinja")


def test_vllm_with_another_template(start, vllm, tmp_path):
    options = [*CHAT_OPTIONS, *PARSER, "--chat-template", OTHER_TEMPLATE]
    with vllm_serving("chat-model", options, tmp_path, "MISTEMPLATED_VLLM_URL") as server:
        assert_template_is_noticed(start, vllm.url, server.url)


def test_llama_cpp_with_another_template(start, vllm, tmp_path):
    with llama_cpp(tmp_path, "--chat-template", OTHER_TEMPLATE) as url:
        assert_template_is_noticed(start, vllm.url, url)


@pytest.mark.parametrize("_number", range(SOUND_STARTS))
def test_sound_servers_raise_no_alarm(start, vllm, tmp_path, _number):
    """llama.cpp and the nodes start anew each time. vLLM, which takes a minute for that, is only probed anew."""
    with llama_cpp(tmp_path) as url:
        mesh = start(probes=True, b=model(vllm.url), c=model(url))
        assert findings_once_probed(mesh) == []
        assert all({"cleanEnd", "schema"} <= set(offer["probe"]["passed"]) for offer in offers(mesh).values())
