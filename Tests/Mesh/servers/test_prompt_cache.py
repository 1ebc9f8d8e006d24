"""What keeps users' prompts apart in a server's cache. Tests/Servers and test_real_model.py show the effect."""

import contextlib
import itertools
import re

import pytest

from testkit.inference.server_stand_in import USAGE, StandIn, chunk, completion
from testkit.processes import wait_for
from testkit.rigs.pair import CHAT, DIALECTS, OPERATOR, OTHER, RESPONSES, SECONDS, Pair, question

PROJECTS = {"projects": {"climate": {"users": ["user", "viewer"], "default": True}}}


def salt(pair, node=None, path=CHAT, headers=None, **fields):
    (node or pair.entry).post(path, json=question(path, **fields), headers=headers).raise_for_status()
    return pair.server.generated[-1].get("cache_salt")


@pytest.mark.parametrize(("scope", "sharing"), [
    (None, [False, False, False]), ("project", [True, False, False]), ("site", [True, True, False]),
    ("all", [True, True, True])])
def test_who_shares_a_users_salt(tmp_path, scope, sharing):
    with Pair(tmp_path, PROJECTS, model={"promptCache": scope}) as pair:
        own = salt(pair)
        others = [salt(pair, headers=OTHER), salt(pair, headers=OPERATOR), salt(pair, pair.serving)]
        assert [other == own for other in others] == sharing and (own is None) == (scope == "all")
        assert {salt(pair, path=path, stream=stream) for path in DIALECTS for stream in (False, True)} == {own}
        assert salt(pair, text="x" * 4000, padding="x" * 100_000) == own


@pytest.mark.parametrize("path", DIALECTS)
def test_a_clients_salt_is_mixed_in(tmp_path, path):
    with Pair(tmp_path) as pair:
        victim = salt(pair, path=path)
        assert salt(pair, path=path, cache_salt=None) == victim
        salts = [salt(pair, path=path, cache_salt=own) for own in ("a", "a", "b")]
        assert salts[0] == salts[1] and len({victim, *salts}) == 3
        assert salt(pair, path=path, headers=OTHER, cache_salt=victim) not in (victim, *salts)
        twice = '{"model":"m","messages":[],"input":"a","cache_salt":"a","cache\\u005fsalt":"b"}'
        assert pair.entry.post(path, content=twice).status_code == 400


def test_a_server_that_offers_nothing_gets_no_salt_and_shows_no_counts(tmp_path):
    report = {"usage": {**USAGE, "prompt_tokens_details": {"cached_tokens": 31}}, "timings": {"cache_n": 31}}

    def script(handler, body):
        if body.get("stream"):
            handler.events([chunk("One"), chunk(" two", "stop") | report, "[DONE]"])
        else:
            handler.answer(200, completion(**report))

    with Pair(tmp_path, server=StandIn("litellm")) as pair, pair.scripted(script):
        assert salt(pair) is None
        for node, path, stream in itertools.product((pair.entry, pair.serving), DIALECTS, (False, True)):
            text = node.post(path, json=question(path, stream=stream)).raise_for_status().text
            assert '_tokens":36' in text.replace(" ", "") and not re.search(r": ?31\b|timings", text), text
        assert [pair.metric(node, "meshnode_cached_tokens_total") for node in (pair.entry, pair.serving)] == [0, 0]

        image = {"type": "image_url", "image_url": {"url": "data:image/png;base64,iVBORw0KGgo="}}
        turns = [{"role": "user", "content": [image | {"uuid": "item-1"}]}]
        for headers in (None, None, OTHER):
            salt(pair, headers=headers, messages=turns, prompt_cache_key="k")
        first, again, other = (body["prompt_cache_key"] for body in pair.server.generated[-3:])
        assert first == again != other and pair.server.generated[-1]["messages"][0]["content"] == [image]


def test_llama_cpp_reuses_only_a_users_own_conversation(tmp_path):
    with Pair(tmp_path, server=StandIn("llama.cpp")) as pair:
        def reused(path, texts, headers=None, **fields):
            turns = [{"role": ("user", "assistant")[n % 2], "content": text} for n, text in enumerate(texts)]
            body = question(path, **fields) | {"input" if path == RESPONSES else "messages": turns}
            pair.entry.post(path, json=body, headers=headers).raise_for_status()
            return pair.server.reused[-1]

        for path, stream in itertools.product(DIALECTS, (False, True)):
            secret = f"At {path} {stream} Ms Doe has tested positive"
            assert reused(path, [secret], stream=stream) == 0
            assert reused(path, [secret], OTHER, stream=stream) == 0
            assert reused(path, [secret, "One two", "Why?"], stream=stream) > 7
            assert reused(path, [secret, "One two", "Why?"], OTHER, stream=stream) == 0
        assert reused(CHAT, [secret + " today"], OTHER, cache_prompt=True) == 0
        assert reused(CHAT, [secret + " today"], OTHER) > 0
        assert reused(CHAT, [secret + " today"], OTHER, cache_prompt=False) == 0


@pytest.mark.parametrize(("scope", "make", "is_shared"), [("user", "litellm", False), ("site", "vllm", True)])
def test_expected_cache_hits_follow_the_scope(tmp_path, scope, make, is_shared):
    with contextlib.closing(StandIn(make)) as first, contextlib.closing(StandIn(make)) as second:
        backend = {"urls": [first.url, second.url]}
        with Pair(tmp_path, model={"promptCache": scope}, backend=backend, server=first) as pair:
            def expects_hit(headers=None):
                answer = pair.serving.post(CHAT, json=question(CHAT, "A longer text. " * 20), headers=headers)
                path = f"/mesh/receipts/{answer.headers['x-request-id']}"
                receipt = wait_for("the receipt", lambda: pair.read(pair.serving, path), SECONDS)
                return receipt["candidates"][0]["wait"]["cachedTokens"] > 0

            assert [expects_hit(), expects_hit(), expects_hit(OTHER)] == [False, True, is_shared]
