"""Lists of models, as the newest SDKs read them with strict validation, and as Codex's catalog."""

import contextlib
import datetime

import anthropic
import openai
import pytest

from testkit.inference.server_stand_in import CONTEXT_TOKENS, StandIn
from testkit.rigs.lone_node import entry, lone_node
from testkit.rigs.nodes import TOKENS

END = datetime.date.today() + datetime.timedelta(days=30)
STRICT = {"api_key": TOKENS["user"], "_strict_response_validation": True}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with contextlib.closing(StandIn()) as server:
        reasoning = {"reasoningLevels": ["low", "medium", "high"], "defaultReasoningLevel": "medium"}
        models = [
            entry(server, "thinker", aliases=["smart"], capabilities=["chat", "tools", "images"], **reasoning),
            entry(server, "old", retires=str(END), successor="thinker"),
            entry(server, "vectors", capabilities=["embeddings"]),
        ]
        groups = {"coder": ["thinker", "old"]}
        with lone_node(tmp_path_factory.mktemp("lists"), models=models, modelGroups=groups) as running:
            for model in models:
                running.await_state("running", model["id"])
            yield running


def test_openais_sdk_reads_the_end_of_a_model(node):
    client = openai.OpenAI(base_url=f"{node.api}/v1", **STRICT)
    ends = {card.id: card.shutdown_date for card in client.models.list()}
    assert str(ends["old"]) == str(END) and ends["thinker"] is None
    assert client.models.retrieve("thinker").reasoning_levels == ["low", "medium", "high"]


def test_anthropics_sdk_reads_lifecycle_context_and_reasoning(node):
    client = anthropic.Anthropic(base_url=node.api, **STRICT)
    for models in (client.models, client.beta.models):
        cards = {card.id: card for card in models.list(limit=1)}
        assert list(cards) == ["coder", "old", "thinker", "vectors"]
        assert (cards["old"].lifecycle, cards["old"].retires_at.date()) == ("deprecated", END)
        thinker = models.retrieve("thinker")
        assert (thinker.lifecycle, thinker.max_input_tokens) == ("active", CONTEXT_TOKENS)
        effort = thinker.capabilities.effort
        assert effort.high.supported and not effort.max.supported and thinker.capabilities.image_input.supported
        assert not cards["old"].capabilities.effort.supported


def test_a_group_ends_only_with_its_last_member(node):
    assert node.client.get("/v1/models/coder").json()["lifecycle"] == "active"


def test_a_bad_limit_is_refused(node):
    assert node.client.get("/v1/models?limit=0").json()["error"]["param"] == "limit"


def test_codexs_catalog_has_the_models_that_can_call_tools(node):
    catalog = {model["slug"]: model for model in node.client.get("/v1/codex/models").json()["models"]}
    assert {name: model["visibility"] for name, model in catalog.items()} == {
        "coder": "list",
        "old": "list",
        "thinker": "list",
        "smart": "hide",
    }
    thinker = catalog["thinker"]
    assert (thinker["context_window"], thinker["default_reasoning_level"]) == (CONTEXT_TOKENS, "medium")
    assert thinker["input_modalities"] == ["text", "image"]
