"""`shortenPrompts` lets a server cut the prompts of its site's own users, and of nobody else."""

import pytest

from testkit.clients.chat import chat
from testkit.inference.server_stand_in import CONTEXT_TOKENS, NAME, StandIn
from testkit.processes import wait_for
from testkit.rigs.lone_node import lone_node
from testkit.rigs.nodes import TOKENS
from testkit.rigs.pair import CHAT, DIALECTS, SECONDS, Pair, question

HEADER = "x-mesh-prompt"
#: Only the server knows that the first is too long. The second is so by any estimate.
LONG, HUGE = "a " * (CONTEXT_TOKENS + 1), "a " * (CONTEXT_TOKENS * 40)
LENGTHS = pytest.mark.parametrize("text", [LONG, HUGE], ids=["long", "huge"])


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    with Pair(tmp_path_factory.mktemp("pair"), model={"shortenPrompts": True}, server=StandIn("ollama")) as pair:
        yield pair


def is_refused(answer):
    return answer.status_code == 400 and answer.json()["error"]["code"] == "context_length_exceeded"


def hang_up(handler):
    handler.close_connection = True


@LENGTHS
@pytest.mark.parametrize("path", DIALECTS)
@pytest.mark.parametrize("stream", [False, True])
def test_the_answer_says_so(pair, path, stream, text):
    answer = pair.serving.post(path, json=question(path, text, stream=stream))
    assert (answer.status_code, answer.headers.get(HEADER)) == (200, "shortened"), answer.text
    assert answer.text.startswith(": X-Mesh-Prompt: shortened\n\n") == stream


def test_a_prompt_that_fits_has_no_header(pair):
    answer = pair.serving.post(CHAT, json=question(CHAT, "a" * 2 * CONTEXT_TOKENS))
    assert answer.status_code == 200 and HEADER not in answer.headers


@LENGTHS
def test_other_sites_and_batch_work_are_refused(pair, text):
    assert is_refused(pair.ask(CHAT, text))
    assert is_refused(pair.serving.post(CHAT, json=question(CHAT, text, service_tier="flex")))


@pytest.mark.parametrize("answer_check", [lambda handler: handler.answer(503, {"error": "server busy"}), hang_up])
def test_a_prompt_that_may_be_cut_is_not_sent_without_an_answer_to_the_check(tmp_path, answer_check):
    with lone_node(tmp_path, "ollama") as node:
        wait_for("an answer", lambda: chat(node.api, TOKENS["user"], "m", "a", max_tokens=4).is_success, SECONDS)
        node.server.answer_length_check = answer_check
        node.server.generated.clear()

        answer = chat(node.api, TOKENS["user"], "m", LONG, max_tokens=4)

        assert answer.status_code == 502 and "would read the whole text" in answer.text
        assert node.server.generated == []


def test_a_reload_allows_it_for_discovered_models(tmp_path):
    with lone_node(tmp_path, "ollama", models=[]) as node:
        entry = {"discover": "*", "backend": {"kind": "openai", "url": node.server.url}}

        node.configure(models=[entry])
        wait_for("a refusal", lambda: is_refused(chat(node.api, TOKENS["user"], NAME, HUGE, max_tokens=4)), SECONDS)
        node.configure(models=[entry | {"shortenPrompts": True}])
        wait_for("an answer", lambda: HEADER in chat(node.api, TOKENS["user"], NAME, HUGE, max_tokens=4).headers,
                 SECONDS)
