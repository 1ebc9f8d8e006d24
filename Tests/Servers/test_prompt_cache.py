"""vLLM's prefix cache keeps users apart."""

import secrets
from collections.abc import Callable

import pytest
from federation import CHAT, COMPLETIONS, MESSAGES, QUESTION, RESPONSES, Federation, model, request

from testkit.real.programs import Vllm


def cached_tokens(mesh: Federation, path: str, text: str, role: str) -> int:
    usage = mesh.infer(path, request(path, 1, text), headers=mesh.headers(role)).raise_for_status().json()["usage"]
    details = usage.get("prompt_tokens_details") or usage.get("input_tokens_details") or {}
    return usage.get("cache_read_input_tokens") or details.get("cached_tokens") or 0


def new_text() -> str:
    """Longer than a block of the cache."""
    return secrets.token_hex(8) + f" {QUESTION}" * 40


@pytest.mark.parametrize("path", [CHAT, COMPLETIONS, MESSAGES, RESPONSES])
def test_a_repeat_hits_only_for_its_user(mesh: Federation, path: str):
    text = new_text()
    hits = [cached_tokens(mesh, path, text, role) > 0 for role in ("user", "user", "viewer")]
    assert hits == [False, True, False]


def test_a_wider_scope_shares_the_cache(start: Callable, vllm: Vllm):
    mesh, text = start(b={**model(vllm.url), "promptCache": "site"}), new_text()
    assert [cached_tokens(mesh, CHAT, text, role) > 0 for role in ("user", "viewer")] == [False, True]
