"""A node before the real LiteLLM proxy, whose `GET /health` sends a completion to each of its deployments."""

import contextlib
import json
import pathlib
import shlex
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from federation import CHAT, NOTICE_SECONDS, model, request

from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import free_port, wait_for
from testkit.real.programs import INSTALLED, UPSTREAM_MODEL, running
from testkit.rigs.harness import run
from testkit.rigs.lone_node import SECONDS, lone_node
from testkit.rigs.nodes import TOKENS
from testkit.stand_ins.hosted_service import KEY, HostedService

POLLS = 5
CLIENTS = 8
ANSWERS = 100


@contextlib.contextmanager
def litellm(tmp_path: pathlib.Path, stub: Stub, other_stub: Stub | None = None) -> Iterator[str]:
    """Yields its URL. Its key is in the file `key`. `other_stub` serves its second model."""
    port, configuration, key_file = free_port(), tmp_path / "litellm.yaml", tmp_path / "key"
    url = f"http://127.0.0.1:{port}"
    deployments = [{"model_name": name, "litellm_params": {
        "model": f"openai/{CHAT_MODEL}", "api_base": f"http://127.0.0.1:{server.port}/v1", "api_key": "made-up"}}
        for name, server in {UPSTREAM_MODEL: stub, "not-offered": other_stub or stub}.items()]
    configuration.write_text(json.dumps({"general_settings": {"master_key": KEY}, "model_list": deployments}))
    key_file.touch(0o600)
    key_file.write_text(KEY)
    command = [INSTALLED / "litellm/bin/litellm", "--config", configuration, "--host", "127.0.0.1", "--port", port]
    environment = {"LITELLM_LOCAL_MODEL_COST_MAP": "True", "PYTHONUNBUFFERED": "1"}
    with running(command, f"{url}/health/liveliness", tmp_path, environment):
        yield url


@pytest.mark.further
def test_an_idle_node_causes_no_completion(start: Callable, tmp_path: pathlib.Path, stub: Stub):
    with litellm(tmp_path, stub) as url:
        entry = model(url)
        entry["backend"]["keyFile"] = str(tmp_path / "key")
        mesh = start(b=entry)

        def count_polls() -> int:
            return (tmp_path / "server.log").read_text().count('"GET /')

        before = count_polls()
        # A round of polls has at most three requests.
        wait_for("some rounds of polls", lambda: count_polls() >= before + 3 * POLLS, 2 * NOTICE_SECONDS)
        assert len(stub.requests) == 0
        answer = mesh.infer(CHAT, request(CHAT))
        assert answer.status_code == 200 and len(stub.requests) == 1
        assert mesh.record(answer)["variant"]["engine"]["value"] == "LiteLLM"


@pytest.mark.further
def test_a_request_cannot_fall_back_to_a_model_that_is_not_offered(tmp_path: pathlib.Path):
    with (contextlib.closing(Stub(stub_status=400)) as refusing, contextlib.closing(Stub()) as other,
          litellm(tmp_path, refusing, other) as url, lone_node(tmp_path, models=[], health={}) as node):
        backend = {"kind": "openai", "url": f"{url}/v1", "keyFile": str(tmp_path / "key")}
        node.configure(models=[{"id": UPSTREAM_MODEL, "backend": backend}])
        wait_for("the model", lambda: node.chat(TOKENS["user"], UPSTREAM_MODEL).status_code == 400, SECONDS)

        fallbacks = {"fallbacks": [{UPSTREAM_MODEL: ["not-offered"]}]}
        for fields in (fallbacks, {"router_settings_override": fallbacks}):
            body = {"model": UPSTREAM_MODEL, "messages": [{"role": "user", "content": "Hello."}], **fields}
            assert node.call(TOKENS["user"], CHAT, json=body).status_code == 400
        assert other.requests == []


@pytest.mark.further
def test_two_added_services_have_one_name_and_one_is_killed_under_load(
        tmp_path: pathlib.Path, stub: Stub, record_property: Callable):
    with (contextlib.closing(HostedService("/v1/inference", (f"Lab/{UPSTREAM_MODEL.title()}-Instruct",))) as other,
          lone_node(tmp_path, models=[], health={}) as node, ThreadPoolExecutor(CLIENTS) as pool):
        ends = threading.Event()
        statuses: list[int] = []

        def add(url: str) -> str:
            result = run("add", url, "--key-file", tmp_path / "key", "--config", node.path)
            assert result.returncode == 0, result.stderr
            return result.stdout

        def keep_asking() -> None:
            while not ends.is_set():
                statuses.append(node.chat(TOKENS["operator"], UPSTREAM_MODEL).status_code)

        try:
            with litellm(tmp_path, stub) as url:
                assert "is LiteLLM" in add(url)
                [proposal] = [line for line in add(other.url).splitlines() if " --member " in line]
                assert run(*shlex.split(proposal)[1:]).returncode == 0
                wait_for("the group", lambda: '"members"' in node.call(TOKENS["operator"], "/v1/models").text, SECONDS)
                assert len(stub.requests) == 0
                clients = [pool.submit(keep_asking) for _ in range(CLIENTS)]
                wait_for("answers of LiteLLM", lambda: len(statuses) >= ANSWERS, SECONDS)
                assert other.count("POST") == 0
            wait_for("answers of the other", lambda: other.count("POST") >= ANSWERS, SECONDS)
        finally:
            ends.set()
        for client in clients:
            client.result()
        record_property("answers under one name", f"{len(statuses)}, {other.count('POST')} after LiteLLM's end")
        assert set(statuses) == {200}
