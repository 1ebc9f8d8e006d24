"""Entries that follow their server's list of models, and output limits at Ollama."""

import contextlib
import json

import pytest

from testkit.inference.server_stand_in import NAME, StandIn
from testkit.processes import wait_for
from testkit.rigs.lone_node import SECONDS, lone_node
from testkit.rigs.nodes import TOKENS

USER = TOKENS["user"]
MAX_MODELS = 1024


def following(server, pattern="*", **settings):
    return {"discover": pattern, "backend": {"kind": "openai", "url": server.url}, **settings}


def lists(server, *names):
    server.cards = [{"id": name} for name in names]


def offered(node):
    return sorted(model["id"] for model in node.read("/v1/models")["data"])


def await_offer(node, *names):
    wait_for(f"it offers {names}", lambda: offered(node) == sorted(names), SECONDS)


def await_polls(server, count=3):
    enough = server.polls + count
    wait_for("some polls", lambda: server.polls >= enough, SECONDS)


@pytest.fixture
def node(tmp_path):
    with lone_node(tmp_path) as node:
        yield node


def test_a_name_that_is_not_valid_here_is_offered_under_one_that_is(node):
    names = ["small@q8_0", "My Model", "big@q4", "big:q4", "模型", "模形"]
    lists(node.server, *names)
    node.configure(models=[following(node.server)]).check_returncode()
    wait_for("all are offered", lambda: len(offered(node)) == len(names), SECONDS)
    reached = {}
    for name in offered(node):
        node.await_state("running", name)
        node.chat(USER, name).raise_for_status()
        reached[name] = node.server.generated[-1]["model"]
    assert sorted(reached.values()) == sorted(names)
    assert [reached[name] for name in ("small:q8_0", "My-Model", "big:q4")] == ["small@q8_0", "My Model", "big:q4"]


def test_models_come_and_go(node):
    lists(node.server, "a", "b")
    assert node.configure(models=[following(node.server)]).returncode == 0
    await_offer(node, "a", "b")
    lists(node.server, "b", "c")
    await_offer(node, "b", "c")
    assert [node.chat(USER, name).status_code for name in "abc"] == [404, 200, 200]
    assert "upstreamModel" not in node.log.partition("reloaded")[2]
    node.configure(models=[])
    await_offer(node)


def test_a_stream_goes_on_while_the_list_changes(node):
    def script(handler, _):
        def events():
            yield {"choices": [{"index": 0, "delta": {"content": "One"}}]}
            node.server.released.wait()
            yield from ({"choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}]}, "[DONE]")

        handler.events(events())

    lists(node.server, "a")
    node.configure(models=[following(node.server)])
    await_offer(node, "a")
    node.server.script = script
    body = {"model": "a", "stream": True, "messages": [{"role": "user", "content": "Hello."}]}
    with node.client.stream("POST", "/v1/chat/completions", json=body) as stream:
        lines = stream.iter_lines()
        next(lines)
        lists(node.server, "a", "b")
        await_offer(node, "a", "b")
        node.server.released.set()
        assert "[DONE]" in "".join(lines)


def test_patterns_rules_and_entries_of_their_own(node):
    node.server.cards = [{"id": name} for name in ("llama-1", "llama-secret", "qwen", "other", 'llama "quoted"')]
    node.server.cards.append({"id": "llama-tuned", "parent": "llama-secret"})
    secret = {
        "id": "hidden",
        "access": {"users": ["operator"]},
        "backend": {"kind": "openai", "url": node.server.url, "upstreamModel": "llama-secret"},
    }
    node.configure(
        models=[
            following(node.server, "llama*"),
            secret,
            following(node.server, "[ql]*", access={"users": ["operator"]}),
        ]
    )
    await_offer(node, "hidden", "llama-1", "qwen")
    assert [node.chat(USER, name).status_code for name in ("llama-1", "qwen", "llama-secret")] == [200, 403, 404]
    assert "not a valid model name" in node.run("status", "--wide")


def test_two_servers(node):
    with contextlib.closing(StandIn()) as second:
        lists(node.server, "a", "both")
        lists(second, "b", "both")
        node.configure(models=[following(node.server), following(second)])
        await_offer(node, "a", "b", "both")
        node.chat(USER, "both").raise_for_status()
        assert second.generated == []
        lists(node.server, "a")
        wait_for("the second has it", lambda: node.chat(USER, "both").is_success and second.generated, SECONDS)


def test_an_empty_list_counts_only_if_it_lasts(node):
    lists(node.server, "a")
    node.configure(models=[following(node.server)])
    await_offer(node, "a")
    lists(node.server)
    await_polls(node.server)
    assert node.chat(USER, "a").status_code == 503
    lists(node.server, "a")
    wait_for("it answers again", lambda: node.chat(USER, "a").is_success, SECONDS)


def test_a_node_is_ready_with_its_models_and_knows_them_without_its_server(node):
    lists(node.server, "a")
    node.path.write_text(json.dumps(json.loads(node.path.read_text()) | {"models": [following(node.server)]}))
    node.restart()
    assert node.chat(USER, "a").status_code == 200
    node.server.stop_listening()
    node.restart()
    assert node.chat(USER, "a").status_code == 503


def test_five_thousand_models(tmp_path):
    names = [f"model-{number}" for number in range(5000)]
    with lone_node(tmp_path, health={"intervalSeconds": 1}) as node:
        lists(node.server, *names)
        node.configure(models=[following(node.server)])
        await_offer(node, *names[:MAX_MODELS])
        assert f"cannot offer {5000 - MAX_MODELS} models" in node.run("status", "--wide")
        # A new one at the top pushes none out.
        lists(node.server, "new", *names[1:])
        # The node first asks the server about each model. Reading the catalog meanwhile would starve the server,
        # which runs in this process.
        await_polls(node.server, 1)
        await_offer(node, *names[1 : MAX_MODELS + 1])
        wait_for("an answer", lambda: node.chat(USER, names[MAX_MODELS]).is_success, SECONDS)


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"id": "m"}, "is set with discover"),
        ({"aliases": ["a"]}, "is set with discover"),
        ({"discover": ""}, "a pattern"),
        ({"backend": {"kind": "simulated", "url": "http://127.0.0.1:1"}}, "backend openai"),
        ({"discover": None}, ".id"),
    ],
)
def test_bad_entries(node, change, words):
    result = node.configure(models=[following(node.server) | change])
    assert result.returncode == 2 and words in result.stderr


@pytest.fixture(scope="module")
def before_ollama(tmp_path_factory):
    with lone_node(tmp_path_factory.mktemp("ollama"), "ollama") as node:
        lists(node.server, f"{NAME}:latest", "far:cloud")
        node.configure(models=[following(node.server)])
        await_offer(node, f"{NAME}:latest")
        yield node


@pytest.mark.parametrize("others", [{"max_tokens": None}, {"max_tokens": 50}, {"max_tokens": None, "stream": True}])
def test_ollama_gets_the_limit_that_it_obeys(before_ollama, others):
    before_ollama.chat(USER, NAME, max_completion_tokens=3, **others).raise_for_status()
    assert before_ollama.server.generated[-1]["max_tokens"] == 3


def test_ollama_gets_no_limit_of_zero(before_ollama):
    answer = before_ollama.chat(USER, NAME, max_tokens=0)
    assert answer.status_code == 400 and "at least 1" in answer.text


@pytest.mark.parametrize("stream", [False, True])
def test_a_message_of_zero_tokens_has_no_text(before_ollama, stream):
    answer = before_ollama.call(
        USER,
        "/v1/messages",
        json={"model": NAME, "max_tokens": 0, "stream": stream, "messages": [{"role": "user", "content": "Hello."}]},
    )
    assert before_ollama.server.generated[-1]["max_tokens"] == 1
    assert '"stop_reason":"max_tokens"' in answer.text and '"text"' not in answer.text
    assert answer.text.rpartition('"output_tokens":')[2].startswith("0")
