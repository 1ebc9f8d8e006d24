"""A node before the real LiteLLM proxy, whose `GET /health` sends a completion to each of its deployments."""

import json
import pathlib
from collections.abc import Callable

import pytest
from federation import CHAT, NOTICE_SECONDS, model, request

from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import free_port, wait_for
from testkit.real.programs import INSTALLED, UPSTREAM_MODEL, running

KEY = "sk-made-up-key-of-this-test"
POLLS = 5


@pytest.mark.further
def test_an_idle_node_causes_no_completion(start: Callable, tmp_path: pathlib.Path, stub: Stub):
    port, configuration, key_file = free_port(), tmp_path / "litellm.yaml", tmp_path / "key"
    url = f"http://127.0.0.1:{port}"
    deployment = {"model": f"openai/{CHAT_MODEL}", "api_base": f"http://127.0.0.1:{stub.port}/v1",
                  "api_key": "made-up"}
    configuration.write_text(json.dumps({"general_settings": {"master_key": KEY}, "model_list": [
        {"model_name": name, "litellm_params": deployment} for name in (UPSTREAM_MODEL, "not-offered")]}))
    key_file.touch(0o600)
    key_file.write_text(KEY)
    entry = model(url)
    entry["backend"]["keyFile"] = str(key_file)
    command = [INSTALLED / "litellm/bin/litellm", "--config", configuration, "--host", "127.0.0.1", "--port", port]
    environment = {"LITELLM_LOCAL_MODEL_COST_MAP": "True", "PYTHONUNBUFFERED": "1"}
    with running(command, f"{url}/health/liveliness", tmp_path, environment):
        mesh = start(b=entry)

        def count_polls() -> int:
            return (tmp_path / "server.log").read_text().count('"GET /')

        before = count_polls()
        # A round of polls has at most three requests.
        wait_for("some rounds of polls", lambda: count_polls() >= before + 3 * POLLS, 2 * NOTICE_SECONDS)
        assert len(stub.requests) == 0
        answer = mesh.ask(CHAT, request(CHAT))
        assert answer.status_code == 200 and len(stub.requests) == 1
        assert mesh.record(answer)["variant"]["engine"]["value"] == "LiteLLM"
