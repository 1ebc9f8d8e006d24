"""The `cache_salt` that a server gets. Tests/Servers shows its effect on vLLM's cache."""

import contextlib

import pytest

from testkit.inference.server_stand_in import StandIn
from testkit.processes import wait_for
from testkit.rigs.pair import CHAT, DIALECTS, OPERATOR, OTHER, SECONDS, Pair, question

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


def test_a_server_that_may_reject_it_gets_none(tmp_path):
    with Pair(tmp_path, server=StandIn("litellm")) as pair:
        assert salt(pair) is None


@pytest.mark.parametrize(("scope", "is_shared"), [("user", False), ("site", True)])
def test_expected_cache_hits_follow_the_scope(tmp_path, scope, is_shared):
    with contextlib.closing(StandIn()) as first, contextlib.closing(StandIn()) as second:
        backend = {"urls": [first.url, second.url]}
        with Pair(tmp_path, model={"promptCache": scope}, backend=backend, server=first) as pair:
            def expects_hit(headers=None):
                answer = pair.serving.post(CHAT, json=question(CHAT, "A longer text. " * 20), headers=headers)
                path = f"/mesh/receipts/{answer.headers['x-request-id']}"
                receipt = wait_for("the receipt", lambda: pair.read(pair.serving, path), SECONDS)
                return receipt["candidates"][0]["wait"]["cachedTokens"] > 0

            assert [expects_hit(), expects_hit(), expects_hit(OTHER)] == [False, True, is_shared]
