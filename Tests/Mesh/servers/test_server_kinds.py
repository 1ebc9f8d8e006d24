"""What the profiles of servers change on the way of a request. Tests/Unit/ServerProfiles has their polls."""

import contextlib

import pytest

from testkit.inference.server_stand_in import NAME, StandIn, completion
from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.lone_node import SECONDS, entry, lone_node
from testkit.rigs.pair import CHAT, DIALECTS, MESSAGES, RESPONSES, question

EFFORTS = {
    CHAT: {"reasoning_effort": "high"},
    MESSAGES: {"output_config": {"effort": "high"}},
    RESPONSES: {"reasoning": {"effort": "high"}},
}


def sent(node, path, **fields):
    node.client.post(path, json=question(path, **fields)).raise_for_status()
    return node.server.generated[-1]


def test_an_adapter_at_sglang_answers_as_itself(tmp_path):
    with lone_node(tmp_path, "sglang") as node:
        node.server.cards.append({"id": "sql", "parent": NAME})
        node.server.script = lambda handler, body: handler.answer(200, completion(model=body["model"]))
        node.configure(models=[entry(node.server, adapters="*")]).check_returncode()
        node.await_state("running", "sql")
        for path in DIALECTS:
            assert node.client.post(path, json=question(path, model="sql")).json()["model"] == "sql"
            assert node.server.generated[-1]["model"] == f"{NAME}:sql" and sent(node, path)["model"] == NAME


def test_thinking_at_ollama_follows_the_model_that_has_the_name_now(tmp_path):
    with lone_node(tmp_path, "ollama") as node:
        for path, effort in EFFORTS.items():
            assert "reasoning_effort" not in sent(node, path, **effort)
        node.server.shown = {"capabilities": ["completion", "thinking"]}
        node.server.cards[0]["created"] = 2
        wait_for("the new facts", lambda: "reasoning" in node.offer()["capabilities"], SECONDS)
        for path, effort in EFFORTS.items():
            assert sent(node, path, **effort)["reasoning_effort"] == "high"
        assert sent(node, MESSAGES, thinking={"type": "disabled"})["reasoning_effort"] == "none"
        assert sent(node, CHAT, chat_template_kwargs={"enable_thinking": False})["reasoning_effort"] == "none"
        node.server.keeps_models = False
        assert node.await_state("stopped")["contextTokens"]
        node.server.cards[0]["created"] = 3
        wait_for("the old context is forgotten", lambda: node.offer()["contextTokens"] is None, SECONDS)


def test_an_effort_is_dropped_for_such_a_model_behind_a_proxy(tmp_path):
    def script(handler, body):
        if "reasoning_effort" in body:
            return handler.refuse(400, '"m" does not support thinking')
        return handler.answer(200, completion())

    with lone_node(tmp_path, "litellm") as node:
        node.server.script = script
        for path, effort in EFFORTS.items():
            assert "reasoning_effort" not in sent(node, path, **effort)


@pytest.mark.parametrize("info", [{"model_id": NAME, "max_input_length": 512}, None], ids=["TEI", "another"])
def test_a_server_without_a_list_of_models(tmp_path, info):
    with contextlib.closing(StandIn()) as server:
        server.pages = {"/v1/models": None, "/info": info}
        server.routes = {"/v1/embeddings"}
        with lone_node(tmp_path, models=[entry(server)]) as node:
            request = {"model": "m", "input": "x"}
            assert node.client.post("/v1/embeddings", json=request).json()["model"] == "m"
            assert f"and lists {NAME}" in run("doctor", "--config", node.path).stdout
            assert ("has no /v1/models" in node.log) == (info is None)
            server.script = lambda handler, _: handler.answer(424, {"message": "Backend error", "code": 424})
            assert node.client.post("/v1/embeddings", json=request).status_code == 502
