"""A group turns to its next member whenever a request would turn to another site."""

import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from testkit.inference.server_stand_in import CONTEXT_TOKENS, CRASH, StandIn, chunk, completion
from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Federation
from testkit.rigs.lone_node import entry
from testkit.rigs.pair import CHAT, DIALECTS, RESPONSES, events_of, question

TOO_LONG = "The input (9000 tokens) is longer than the model's context length (2048 tokens)."
GROUPS = {"all": ["first", "equal", "long"], "short": ["first", "equal"], "capped": ["first", "spent"]}
FAILURES = {
    "503": lambda handler, _: handler.refuse(503, "The queue is full."),
    "429": lambda handler, _: handler.refuse(429, "The queue is full."),
    "413": lambda handler, _: handler.refuse(413, "Request Entity Too Large"),
    "an error after the role": lambda handler, _: handler.events([chunk(""), CRASH]),
    "an end after the role": lambda handler, _: handler.events([chunk("")]),
}


@pytest.fixture(scope="module")
def federation(tmp_path_factory):
    with contextlib.closing(StandIn()) as first, contextlib.closing(StandIn()) as other:
        models = [entry(first, "first"), entry(other, "equal"), entry(other, "spent")]
        models.append(entry(other, "long", contextTokens=8 * CONTEXT_TOKENS))
        models[0]["backend"]["slots"] = 1
        settings = {
            "modelGroups": GROUPS,
            "responses": {"store": True},
            "timeouts": {"streamKeepAliveSeconds": 0.5},
            "quotas": [{"name": "none", "each": "user", "models": ["spent"], "tokensPerDay": 1}],
        }
        with Federation(tmp_path_factory.mktemp("fallback"), None, models, [], [], **settings) as sites:
            for node, model in itertools.product((sites.a, sites.b), models):
                node.await_state("running", model["id"])
            sites.first = first
            yield sites


@pytest.fixture(params=["a", "b"], ids=["at home", "far"])
def node(federation, request):
    return getattr(federation, request.param)


@pytest.fixture
def first(federation):
    federation.first.generated.clear()
    return federation.first


def member_of(stream):
    """The model that has answered without an error."""
    events = events_of(stream)
    assert "two" in stream and not any("error" in event for event in events), stream
    parts = [event.get("message") or event.get("response") or event for event in events]
    return [part["model"] for part in parts if "model" in part][-1]


@pytest.mark.parametrize("path", DIALECTS)
@pytest.mark.parametrize("failure", FAILURES)
def test_a_failure_before_the_first_text(node, first, path, failure):
    first.script = FAILURES[failure]
    assert member_of(node.client.post(path, json=question(path, model="all", stream=True)).text) == "equal"
    assert first.generated


@pytest.mark.parametrize("path", DIALECTS)
def test_a_long_prompt_goes_only_to_a_longer_context(node, first, path):
    first.script = lambda handler, _: handler.refuse(400, TOO_LONG)
    assert node.client.post(path, json=question(path, model="all")).json()["model"] == "long"
    refused = node.client.post(path, json=question(path, model="short"))
    assert (refused.status_code, refused.json()["error"]["code"]) == (400, "context_length_exceeded")


def after_a_keep_alive(node, first, path, group):
    released = threading.Event()
    first.script = lambda handler, _: released.wait(SECONDS) and handler.answer(500, CRASH)
    with node.client.stream("POST", path, json=question(path, model=group, stream=True)) as answer:
        released.set()
        return answer.raise_for_status().read().decode()


@pytest.mark.parametrize("path", DIALECTS)
def test_a_failure_after_a_keep_alive(node, first, path):
    assert member_of(after_a_keep_alive(node, first, path, "all")) == "equal"


def test_a_refusal_of_the_last_member_ends_the_open_stream(node, first):
    [event] = events_of(after_a_keep_alive(node, first, CHAT, "capped"))
    assert event["error"]["status"] == 429


def test_a_failure_after_text_is_reported(node, first):
    first.script = lambda handler, _: handler.events([chunk("One"), CRASH])
    assert events_of(node.ask(name="all", stream=True).text)[-1]["error"]["tokensDelivered"] == 1


def begin_in_background(node):
    return node.client.post(RESPONSES, json=question(RESPONSES, model="all", background=True)).json()["id"]


def completed(node, response_id):
    path = f"{RESPONSES}/{response_id}"
    wait_for("it is completed", lambda: node.client.get(path).json()["status"] == "completed", SECONDS)
    return node.client.get(path).json()


def test_a_background_response_falls_back(node, first):
    first.script = lambda handler, _: handler.answer(500, CRASH)
    assert completed(node, begin_in_background(node))["model"] == "equal" and len(first.generated) == 1


def test_a_full_member_is_waited_for(federation, node, first):
    def queued():
        [own] = [site for site in federation.a.read("/mesh/load")["sites"] if site["site"] == "a"]
        return sum(model["waiting"] for model in own["models"])

    released = threading.Event()
    first.script = lambda handler, _: released.wait(SECONDS) and handler.answer(200, completion())
    with ThreadPoolExecutor() as pool:
        answers = [pool.submit(node.ask, name="first")]
        wait_for("the slot is taken", lambda: first.generated, SECONDS)
        response_id = begin_in_background(node)
        answers.append(pool.submit(node.ask, name="all"))
        wait_for("a request waits", queued, SECONDS)
        released.set()
    assert [answer.result().json()["model"] for answer in answers] == ["first", "first"]
    assert completed(node, response_id)["model"] == "first"
