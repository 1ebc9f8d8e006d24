"""A group's name stands for the first of its models that can answer."""

import contextlib
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from testkit.inference.server_stand_in import CRASH, NAME, StandIn
from testkit.processes import free_port, wait_for
from testkit.rigs.job_sites import SECONDS, Federation
from testkit.rigs.lone_node import entry, lone_node
from testkit.rigs.nodes import TOKENS
from testkit.rigs.pair import events_of

GROUPS = {"coder": ["first", "second"]}
USER = TOKENS["user"]


@pytest.fixture
def node(tmp_path):
    with contextlib.closing(StandIn()) as first, contextlib.closing(StandIn()) as second:
        models = [entry(first, "first"), entry(second, "second")]
        with lone_node(tmp_path, models=models, modelGroups=GROUPS, responses={"store": True}) as running:
            running.first, running.second = first, second
            for name in GROUPS["coder"]:
                running.await_state("running", name)
            yield running


def set_running(node, is_running):
    """Takes the first member out, or brings it back."""
    node.first.is_ready = is_running
    wait_for("the node knows", lambda: (node.offer("first")["state"] == "running") == is_running, SECONDS)


def turns(*texts):
    return [{"role": ("user", "assistant")[index % 2], "content": text} for index, text in enumerate(texts)]


def member(node, token=USER, **fields):
    return node.chat(token, "coder", **fields).raise_for_status().json()["model"]


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("path", ["/v1/chat/completions", "/v1/messages", "/v1/responses"])
def test_the_first_member_that_runs_answers_under_its_own_name(node, path, stream):
    def answering():
        text = {"input": "Hi."} if path == "/v1/responses" else {"messages": turns("Hi."), "max_tokens": 8}
        answer = node.call(USER, path, json={"model": "coder", "stream": stream, **text}).raise_for_status()
        first = events_of(answer.text)[0] if stream else answer.json()
        return (first.get("message") or first.get("response") or first)["model"]

    assert answering() == "first"
    set_running(node, False)
    assert answering() == "second"


@pytest.mark.parametrize(
    "failure",
    [lambda handler, _: handler.connection.shutdown(socket.SHUT_RDWR), lambda handler, _: handler.answer(500, CRASH)],
    ids=["hangs up", "500"],
)
def test_a_member_that_fails_before_it_is_known_to_be_out_is_passed_over(node, failure):
    node.first.script = failure
    assert member(node) == "second"
    assert node.first.generated


def test_a_mistake_in_the_request_is_not_tried_at_the_next_member(node):
    node.first.script = lambda handler, _: handler.refuse(400, "temperature is too high")
    assert "temperature is too high" in node.chat(USER, "coder").text
    assert node.second.generated == []


def test_a_models_own_name_and_embeddings_never_fall_back(node):
    able = {"capabilities": ["chat", "embeddings"]}
    node.configure(models=[entry(node.first, "first", **able), entry(node.second, "second", **able)]).check_returncode()
    set_running(node, False)
    assert node.chat(USER, "first", headers={"Mesh-Deadline": "1"}).status_code == 503
    embedded = node.call(USER, "/v1/embeddings", json={"model": "coder", "input": "x"}, headers={"Mesh-Deadline": "1"})
    assert embedded.status_code == 503 and "first" in embedded.text
    assert node.second.generated == []


def test_a_conversation_stays_with_its_member(node):
    set_running(node, False)
    assert member(node, messages=turns("Fix the bug.")) == "second"
    stored = node.call(USER, "/v1/responses", json={"model": "coder", "input": "Hi.", "store": True}).json()
    set_running(node, True)
    assert member(node, messages=turns("Fix the bug.", "Which?", "That one.")) == "second"
    assert member(node, messages=turns("Another task.")) == "first"
    assert member(node, TOKENS["operator"], messages=turns("Fix the bug.", "Which?", "That one.")) == "first"
    node.restart()
    node.await_state("running", "first")
    following = {"model": "coder", "input": "And?", "previous_response_id": stored["id"]}
    assert node.call(USER, "/v1/responses", json=following).json()["model"] == "second"


def test_a_member_that_cannot_serve_the_request_is_passed_over(node):
    models = [
        entry(node.first, "first", capabilities=["chat"], contextTokens=100),
        entry(node.second, "second", capabilities=["chat", "tools", "images"]),
    ]
    assert node.configure(models=models).returncode == 0
    wait_for("the first answers", lambda: member(node) == "first", SECONDS)
    image = {"type": "image_url", "image_url": {"url": "data:image/png;base64,AAAA"}}
    assert member(node, tools=[{"type": "function", "function": {"name": "f"}}]) == "second"
    assert member(node, messages=[{"role": "user", "content": [image]}]) == "second"
    assert member(node, messages=turns("word " * 500)) == "second"


def test_each_members_own_rules_and_quotas_hold(node):
    assert (
        node.configure(quotas=[{"name": "r", "each": "user", "models": ["first"], "tokensPerDay": 40}]).returncode == 0
    )
    assert [member(node) for _ in range(3)] == ["first", "second", "second"]
    closed = entry(node.first, "first", access={"users": ["someone@example.org"]})
    assert node.configure(quotas=[], models=[closed, entry(node.second, "second")]).returncode == 0
    assert member(node) == "second"
    assert node.call(USER, "/v1/models/coder").json()["members"] == ["second"]


def test_a_key_for_one_model_gets_no_other_through_a_group(node):
    def key(*models):
        return node.call(USER, "/v1/keys", json={"name": "k", "models": models}).raise_for_status().json()["key"]

    assert member(node, key("second")) == "second"
    for_first, for_group = key("first"), key("coder")
    assert member(node, for_first) == member(node, for_group) == "first"
    set_running(node, False)
    node.second.generated.clear()
    assert node.chat(for_first, "coder", headers={"Mesh-Deadline": "1"}).status_code == 503
    assert node.second.generated == []
    assert member(node, for_group) == "second"


def test_a_group_is_listed_and_reloaded(node):
    listed = {card["id"]: card for card in node.call(USER, "/v1/models").json()["data"]}
    assert listed["coder"]["members"] == GROUPS["coder"] and "members" not in listed["first"]
    assert node.configure(modelGroups={"coder": ["absent", "second", "first"], "none": ["absent"]}).returncode == 0
    assert member(node) == "second"
    missing = node.chat(USER, "none")
    assert missing.status_code == 404 and "absent" in missing.text


@pytest.mark.parametrize(
    ("groups", "words"),
    [
        ({"coder": []}, "a list of 1 to"),
        ({"coder": ["coder"]}, "found the model group coder"),
        ({"coder": ["other"], "other": ["first"]}, "found the model group other"),
        ({"first": ["second"]}, "is the name of a model"),
        ({"coder": "first"}, "list"),
    ],
)
def test_a_bad_group_is_refused(node, groups, words):
    refused = node.configure(modelGroups=groups)
    assert refused.returncode != 0 and "modelGroups" in refused.stderr and words in refused.stderr
    assert member(node) == "first"


def test_members_may_be_at_other_sites(tmp_path):
    with contextlib.closing(StandIn()) as first, contextlib.closing(StandIn()) as second:
        models = [entry(first, "first")], [entry(second, "second")], []
        with Federation(tmp_path, None, *models, modelGroups=GROUPS) as sites:
            for name in GROUPS["coder"]:
                sites.c.await_state("running", name)
            assert sites.c.ask(name="coder").json()["model"] == "first"
            assert sites.c.ask(name="coder@b").json()["model"] == "second"
            sites.a.kill()
            assert sites.c.ask(name="coder").json()["model"] == "second"


def test_if_none_runs_the_first_that_can_be_started_is(tmp_path):
    port = free_port()

    def stopped(name, port, can_start=True):
        backend = {"kind": "openai", "url": f"http://127.0.0.1:{port}/v1", "upstreamModel": NAME}
        start = {"command": ["touch", str(tmp_path / name)], "expectedSeconds": 30}
        return {"id": name, "backend": backend, **({"start": start} if can_start else {})}

    models = [stopped("off", free_port(), can_start=False), stopped("first", port), stopped("second", free_port())]
    groups = {"coder": ["off", "first", "second"]}
    with lone_node(tmp_path, models=models, modelGroups=groups) as node, ThreadPoolExecutor() as pool:
        for name in groups["coder"][1:]:
            node.await_state("stopped", name)
        answering = pool.submit(member, node)
        wait_for("it is started", (tmp_path / "first").exists, SECONDS)
        with contextlib.closing(StandIn(port=port)):
            assert answering.result() == "first"
        assert not (tmp_path / "second").exists()


def test_a_member_that_runs_answers_instead_of_starting_an_earlier_one(node, tmp_path):
    absent = {"kind": "openai", "url": f"http://127.0.0.1:{free_port()}/v1"}
    cold = {"id": "cold", "backend": absent, "start": {"command": ["touch", str(tmp_path / "started")]}}
    node.configure(models=[cold, entry(node.second, "second")], modelGroups={"coder": ["cold", "second"]})
    node.await_state("stopped", "cold")
    assert member(node) == "second"
    assert node.offer("cold")["state"] == "stopped" and not (tmp_path / "started").exists()


def test_a_group_works_in_the_background(node):
    set_running(node, False)
    queued = node.call(USER, "/v1/responses", json={"model": "coder", "input": "Hi.", "background": True}).json()
    path = f"/v1/responses/{queued['id']}"
    done = wait_for("it ends", lambda: (now := node.call(USER, path).json())["status"] == "completed" and now, SECONDS)
    assert done["model"] == "second"
