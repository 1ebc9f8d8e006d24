"""Quotas and projects, as the SDKs meet them."""

import collections
import concurrent.futures
import re
import time

import anthropic
import httpx
import openai
import pytest
from rules.test_access import error
from rules.test_quotas import is_counted_by_all

from testkit.clients.chat import chat
from testkit.inference.stub import Handler, Stub
from testkit.processes import wait_for
from testkit.rigs.harness import REQUEST_SECONDS, Mesh, write_topology

MESSAGES = [{"role": "user", "content": "Hello."}]


class Limiting(Handler):
    """As a provider that tells this site what it has left there."""

    def end_headers(self) -> None:
        self.send_header("x-ratelimit-remaining-tokens", "7")
        self.send_header("x-other", "kept")
        super().end_headers()


@pytest.fixture(scope="module")
def limited(tmp_path_factory: pytest.TempPathFactory):
    folder = tmp_path_factory.mktemp("limits")
    stub = Stub()
    stub.set_handler(Limiting)
    try:
        with Mesh(write_topology("limits.json5", folder, STUB_PORT=stub.port), folder) as running:
            yield running
    finally:
        stub.close()


def test_a_burst_does_not_pass_the_tokens_a_minute(limited: Mesh):
    """What 50 requests at once are answered with stays below the limit, in each minute that they fall into."""
    began = int(time.time() // 60)
    with concurrent.futures.ThreadPoolExecutor(50) as pool:
        answers = list(pool.map(
            lambda _: limited.chat(limited.node("alpha"), "burst", max_tokens=50), range(50)))
    minutes = int(time.time() // 60) - began + 1
    statuses = collections.Counter(answer.status_code for answer in answers)
    assert set(statuses) == {200, 429}, statuses
    used = sum(answer.json()["usage"]["total_tokens"] for answer in answers if answer.status_code == 200)
    assert 500 <= used <= 1000 * minutes
    refused = next(answer for answer in answers if answer.status_code == 429)
    told = error(refused)
    assert (told["type"], told["code"]) == ("tokens", "rate_limit_exceeded")
    assert "burst" in told["message"] and "each user" in told["message"] and "1000 tokens a minute" in told["message"]
    assert 0 < int(refused.headers["retry-after-ms"]) <= 1000 * int(refused.headers["retry-after"]) <= 60_000
    assert refused.headers["x-ratelimit-limit-tokens"] == "1000"
    counted = f'meshnode_quota_refusals_total{{quota="burst"}} {statuses[429]}\n'
    assert counted in limited.get("/metrics", node=limited.node("alpha")).text


def test_a_day_is_one_for_all_nodes(limited: Mesh):
    """A user who goes to every node at once has one budget, and nearly all of it can be had at any of them."""
    for node in limited.nodes:
        wait_for(f"all count {node.site}", lambda node=node: is_counted_by_all(limited, node), REQUEST_SECONDS)
    with concurrent.futures.ThreadPoolExecutor(30) as pool:
        answers = list(pool.map(lambda number: limited.chat(limited.nodes[number % 3], "together", max_tokens=10), range(90)))
    # What its own share did not suffice for a node borrows of the others.
    answers += [limited.chat(limited.node("gamma"), "together", max_tokens=10) for _ in range(30)]
    assert {answer.status_code for answer in answers} == {200, 429}
    used = sum(answer.json()["usage"]["total_tokens"] for answer in answers if answer.status_code == 200)
    assert 500 <= used <= 600
    assert error(answers[-1])["code"] == "insufficient_quota"


def test_the_sdk_waits_and_tries_again(limited: Mesh):
    """The second request waits for the first until its deadline; that one ends when the SDK has been refused once."""
    alpha = limited.node("alpha")
    first = limited.client(alpha).chat.completions.create(model="slow", messages=MESSAGES, max_tokens=1000, stream=True)
    next(iter(first))
    refusals = []

    def hurry(request: httpx.Request) -> None:
        if not refusals:
            request.headers["Mesh-Deadline"] = "0.1"

    def seen(answer: httpx.Response) -> None:
        if answer.status_code == 429:
            refusals.append(answer.headers)
            first.close()

    client = openai.OpenAI(
        base_url=f"{alpha.api}/v1", api_key=limited.tokens["user"], max_retries=5, timeout=REQUEST_SECONDS,
        http_client=httpx.Client(event_hooks={"request": [hurry], "response": [seen]}))
    assert client.chat.completions.create(model="slow", messages=MESSAGES, max_tokens=2).choices
    assert refusals and refusals[0]["retry-after-ms"] == "1000"
    # Another user has a count of their own.
    assert limited.post(alpha, "/v1/chat/completions", role="viewer",
                        json={"model": "slow", "messages": MESSAGES, "max_tokens": 2}).status_code == 200


def test_what_is_left_stands_in_each_answer(limited: Mesh):
    alpha = limited.node("alpha")
    raw = limited.client(alpha).chat.completions.with_raw_response
    left = []
    for _ in range(2):
        answer = raw.create(model="small", messages=MESSAGES, max_tokens=8)
        assert answer.headers["x-ratelimit-limit-requests"] == "1000"
        assert answer.headers["x-ratelimit-limit-tokens"] == "500"
        for unit in ["requests", "tokens"]:
            assert re.fullmatch(r"(\d+h)?(\d+m)?\d+s", answer.headers[f"x-ratelimit-reset-{unit}"])
        left.append(int(answer.headers["x-ratelimit-remaining-tokens"]))
    assert 500 > left[0] > left[1] > 0
    claude = anthropic.Anthropic(base_url=alpha.api, api_key=limited.tokens["user"], max_retries=0)
    told = claude.messages.with_raw_response.create(model="small", max_tokens=8, messages=MESSAGES).headers
    assert told["anthropic-ratelimit-tokens-limit"] == "500" and told["anthropic-ratelimit-tokens-reset"].endswith("Z")
    assert "x-ratelimit-limit-tokens" not in told
    # Where nothing is limited nothing is told.
    assert not [name for name in limited.chat(alpha, "away").headers if "ratelimit" in name]


def test_what_it_really_took_is_counted(limited: Mesh):
    """Of a stream whose client did not ask for that, of a request that its server refused, and of one whose client did not wait."""
    alpha = limited.node("alpha")
    made = limited.post(alpha, "/v1/keys", json={"name": "k", "tokensPerDay": 100_000}).json()

    def used() -> int:
        keys = limited.get("/v1/keys", role="user", node=alpha).json()["data"]
        return next(key["tokensToday"] for key in keys if key["id"] == made["id"])

    stream = chat(alpha.api, made["key"], "stub-chat", max_tokens=500, stream=True)
    assert stream.status_code == 200 and "prompt_tokens" not in stream.text
    assert stream.headers["x-other"] == "kept" and int(stream.headers["x-ratelimit-remaining-tokens"]) > 99_000
    wait_for("the server's own count", lambda: used() == 8, REQUEST_SECONDS)
    assert chat(alpha.api, made["key"], "stub-chat", max_tokens=500, stub_status=400).status_code == 400
    wait_for("nothing counted for it", lambda: used() == 8, REQUEST_SECONDS)
    with pytest.raises(httpx.ReadTimeout):
        chat(alpha.api, made["key"], "stub-chat", max_tokens=500, seconds=0.2, stub_pause_seconds=20)
    wait_for("the prompt counted", lambda: 8 < used() < 100, REQUEST_SECONDS)


def test_what_fails_is_given_back(limited: Mesh):
    """Each of these would take most of the day's tokens, and may go nowhere."""
    alpha = limited.node("alpha")
    for _ in range(3):
        assert limited.chat(alpha, "small", max_tokens=300, headers={"Mesh-Site": "beta"}).status_code == 404
    assert limited.chat(alpha, "small", max_tokens=300).status_code == 200


@pytest.mark.parametrize("model, tokens, code, words", [
    ("closed", 8, "insufficient_quota", "ask the operators of site alpha"),
    ("small", 501, "insufficient_quota", "ask for a shorter answer"),
])
def test_what_never_passes_is_not_told_to_come_again(limited: Mesh, model: str, tokens: int, code: str, words: str):
    refused = limited.chat(limited.node("alpha"), model, max_tokens=tokens)
    assert (refused.status_code, error(refused)["code"]) == (429, code)
    assert words in error(refused)["message"]
    assert "retry-after" not in refused.headers and refused.headers["x-should-retry"] == "false"


def test_refusals_in_the_words_of_other_apis(limited: Mesh):
    alpha = limited.node("alpha")
    body = {"model": "closed", "max_tokens": 8, "messages": MESSAGES}
    claude = limited.post(alpha, "/v1/messages", json=body)
    assert claude.status_code == 429 and claude.json()["type"] == "error"
    assert claude.json()["error"]["type"] == "rate_limit_error"
    assert claude.headers["anthropic-ratelimit-requests-limit"] == "0"
    first = limited.post(alpha, "/resource_server/alpha/vllm/v1/chat/completions", json=body)
    assert first.status_code == 429 and first.json()["error"]["code"] == "too_many_requests"
    assert first.json()["error"]["info"] == {"reason": "insufficient_quota"}


def test_each_site_has_its_own_share_for_each_peer(limited: Mesh):
    """alpha's user is sent to the other site when one has given all it gives to alpha, and told so when both have."""
    alpha = limited.node("alpha")
    sites = []
    for _ in range(30):
        answer = limited.chat(alpha, "guests", max_tokens=20)
        if answer.status_code != 200:
            break
        sites.append(answer.headers["x-mesh-site"])
    assert set(sites) == {"beta", "gamma"}
    assert (answer.status_code, error(answer)["code"]) == (429, "insufficient_quota"), answer.text
    assert "the users of site alpha together" in error(answer)["message"] and "guests" in error(answer)["message"]
    assert f"retry in {answer.headers['retry-after']} s" in error(answer)["message"]
    # A site's own users are none of its peers'.
    assert limited.chat(limited.node("beta"), "guests", max_tokens=20).headers["x-mesh-site"] == "beta"


def test_projects(limited: Mesh):
    alpha = limited.node("alpha")
    listed = limited.get("/v1/projects", role="user", node=alpha).json()["data"]
    assert [(entry["id"], entry["default"]) for entry in listed] == [("general", True), ("climate", False)]
    client = openai.OpenAI(base_url=f"{alpha.api}/v1", api_key=limited.tokens["user"], project="climate", max_retries=0)
    assert client.chat.completions.create(model="small", messages=MESSAGES, max_tokens=2).choices
    for name in ["secret", "none-such"]:
        refused = limited.chat(alpha, "small", headers={"OpenAI-Project": name})
        assert (refused.status_code, error(refused)["code"]) == (403, "project_not_allowed")
        assert f"not a member of the project {name}; yours are general, climate" in error(refused)["message"]
    hostile = limited.chat(alpha, "small", headers={"OpenAI-Project": "a\"b' <script>"})
    assert hostile.status_code == 403 and "script" not in hostile.text and "general, climate" in hostile.text
    # As an SDK sends it whose environment has an empty one.
    assert limited.chat(alpha, "small", headers={"OpenAI-Project": ""}).status_code == 200


def test_the_serving_site_knows_the_project(limited: Mesh):
    alpha = limited.node("alpha")
    assert limited.chat(alpha, "away").status_code == 200
    refused = limited.chat(alpha, "away", headers={"OpenAI-Project": "climate"})
    assert (refused.status_code, error(refused)["code"]) == (429, "insufficient_quota"), refused.text
    assert "ask the operators of site beta" in error(refused)["message"]
    assert "retry-after" not in refused.headers and refused.headers["x-should-retry"] == "false"


def test_a_keys_project_is_its_owners(limited: Mesh):
    alpha = limited.node("alpha")
    for name in ["secret", "cli\"mate", "' OR 1=1"]:
        wrong = limited.post(alpha, "/v1/keys", json={"name": "k", "project": name})
        assert (wrong.status_code, error(wrong)["code"]) == (403, "project_not_allowed")
    assert limited.post(alpha, "/v1/keys", json={"name": "k", "project": "climate\n"}).status_code == 400
    key = limited.post(alpha, "/v1/keys", json={"name": "k", "project": "climate"}).json()["key"]

    assert chat(alpha.api, key, "away", max_tokens=2).status_code == 429, "the key's project is used where the request names none"
    other = chat(alpha.api, key, "away", headers={"OpenAI-Project": "general"}, max_tokens=2)
    assert (other.status_code, error(other)["code"]) == (403, "project_not_allowed")
    assert "restricted to the project climate" in error(other)["message"]
