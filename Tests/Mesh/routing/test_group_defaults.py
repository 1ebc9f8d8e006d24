"""The entry node fills in a name's defaults, so that a server gets the same in every API."""

import json

import pytest

from testkit.processes import wait_for
from testkit.rigs.harness import run
from testkit.rigs.lone_node import lone_node
from testkit.rigs.pair import CHAT, DIALECTS, MESSAGES, RESPONSES, SECONDS, Pair, question

QUICK = {
    "temperature": 0.7,
    "top_k": 20,
    "stop": ["END"],
    "reasoning_effort": "none",
    "chat_template_kwargs": {"enable_thinking": False, "style": "plain"},
    "response_format": {"type": "json_schema", "json_schema": {"name": "a", "schema": {"type": "object"}}},
}
GROUPS = {
    "quick": {"members": ["m"], "defaults": QUICK},
    "deep": {"members": ["m"], "defaults": {"reasoning_effort": "high", "max_tokens": 500}},
    "plain": {"members": ["m"]},
}


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    folder = tmp_path_factory.mktemp("defaults")
    with Pair(folder, {"modelGroups": GROUPS, "responses": {"store": True}}) as pair:
        pair.root_certificate = folder / "ca/ca.pem"
        yield pair


def sent(pair, path, model, **fields):
    pair.ask(path, model=model, **fields).raise_for_status()
    return pair.server.generated[-1]


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("path", DIALECTS)
def test_a_server_gets_the_defaults_in_every_api(pair, path, stream):
    body = sent(pair, path, "quick", stream=stream)
    assert {name: body[name] for name in QUICK} == QUICK
    assert not QUICK.keys() & sent(pair, path, "plain").keys()


@pytest.mark.parametrize("path", DIALECTS)
def test_what_a_request_says_stays(pair, path):
    body = sent(pair, path, "quick", temperature=0, top_k=None, chat_template_kwargs={"style": "own"})
    assert (body["temperature"], body["top_k"]) == (0, 20)
    assert body["chat_template_kwargs"] == {"style": "own", "enable_thinking": False}


@pytest.mark.parametrize(
    ("path", "fields"),
    [
        (CHAT, {"reasoning_effort": "low"}),
        (CHAT, {"chat_template_kwargs": {"thinking": True}}),
        (MESSAGES, {"thinking": {"type": "adaptive"}}),
        (RESPONSES, {"reasoning": {"effort": "low"}}),
    ],
)
def test_a_wish_to_think_overrules_the_defaults_in_any_words(pair, path, fields):
    body = sent(pair, path, "quick", **fields)
    assert body.get("reasoning_effort") != "none" and body["chat_template_kwargs"].get("enable_thinking", True)


def test_limits_and_efforts_have_each_apis_names(pair):
    assert sent(pair, RESPONSES, "deep")["max_tokens"] == 500
    assert sent(pair, CHAT, "deep", max_tokens=None, max_completion_tokens=9)["max_tokens"] is None
    assert sent(pair, MESSAGES, "deep", thinking={"type": "adaptive"})["reasoning_effort"] == "high"
    assert "reasoning_effort" not in sent(pair, MESSAGES, "deep", thinking={"type": "disabled"})


def test_stored_and_background_responses_get_them(pair):
    first = pair.ask(RESPONSES, model="deep@serving", store=True).json()
    second = pair.ask(RESPONSES, model="quick", previous_response_id=first["id"], background=True).json()
    path = f"{RESPONSES}/{second['id']}"
    wait_for("it has ended", lambda: pair.entry.get(path).json()["status"] == "completed", SECONDS)
    assert first["reasoning"]["effort"] == "high" and pair.entry.get(path).json()["temperature"] == 0.7
    assert len(pair.server.generated[-1]["messages"]) == 3


@pytest.mark.parametrize("path", DIALECTS)
@pytest.mark.parametrize("way", ["entry", "serving"])
def test_a_signed_record_matches_the_clients_own_request(pair, tmp_path, path, way):
    node = getattr(pair, way)
    body = question(path, model="quick", top_k=None, top_p=1.0, chat_template_kwargs={"style": "own", "scale": 1.0})
    address = f"/v1/provenance/{node.post(path, json=body).headers['x-request-id']}"
    record = wait_for("the record", lambda: node.get(address).raise_for_status().json(), SECONDS)
    parameters = record["record"]["parameters"]
    assert parameters["settings"]["temperature"] == 0.7 and "temperature" in parameters["defaults"]
    (tmp_path / "record.json").write_text(json.dumps(record))
    for request, status in ((body, 0), ({**body, "top_p": 0.5}, 1)):
        (tmp_path / "body.json").write_text(json.dumps(request))
        options = "--ca", pair.root_certificate, "--request", tmp_path / "body.json"
        assert run("verify", tmp_path / "record.json", *options).returncode == status


def test_bad_defaults_are_refused_by_name(tmp_path):
    with lone_node(tmp_path) as node:
        for defaults, words in [
            *(({name: True}, f"found {name}, which only") for name in ("model", "messages", "stream", "cache_salt")),
            ({"thinking": {}}, "here reasoning_effort"),
            ({"temperature": "low"}, "a number"),
            ({"max_tokens": "many"}, "max_tokens"),
            ({"lora_path": "other"}, "chooses weights"),
            ({"priority": 1}, "no server gets"),
            ({"a.b": 1}, "a.b"),
            ({f"field{number}": 1 for number in range(33)}, "at most 32"),
            ([], "an object"),
        ]:
            refused = node.configure(modelGroups={"g": {"members": ["m"], "defaults": defaults}})
            assert refused.returncode != 0 and words in refused.stderr
        most = {"chat_template_kwargs": {f"{number:064}": 1 for number in range(31)}}
        node.configure(modelGroups={"g": {"members": ["m"], "defaults": most}}).check_returncode()
        node.ask(name="g", chat_template_kwargs=dict.fromkeys(most["chat_template_kwargs"])).raise_for_status()
        assert node.server.generated[-1]["chat_template_kwargs"] == most["chat_template_kwargs"]
