"""The kinds of requests that scripts/bench proxy measures, and their aims."""

import dataclasses
from typing import Any

from agent_turn import PATHS, turn, with_picture

MODEL, FAR, STREAM = "bench", "far", "stream"
# Models whose server reads the whole request before it answers.
AGENT, FAR_AGENT = "agent", "far-agent"
TOKENS, TOKENS_A_SECOND = 200, 400

ANSWER = {
    "id": "chatcmpl-bench",
    "object": "chat.completion",
    "created": 1,
    "model": MODEL,
    "choices": [{"index": 0, "finish_reason": "stop", "message": {"role": "assistant", "content": "word " * 150}}],
    "usage": {"prompt_tokens": 150, "completion_tokens": 150, "total_tokens": 300},
}
REQUEST: dict[str, Any] = {
    "model": MODEL,
    "temperature": 0.5,
    "max_tokens": 150,
    "messages": [{"role": "system", "content": "You are a bench mark."}, {"role": "user", "content": "word " * 165}],
}


@dataclasses.dataclass
class Way:
    """One kind of request."""

    what: str
    aim: float | None
    """Processor time beside nginx's."""
    request: dict[str, Any]
    route: str = "proxy"
    """Which proxies it passes: `proxy`, `hop`, `stream`, `agent` or `agent-hop`."""
    api: str = "chat"
    """At a node. nginx passes the same bytes to chat completions."""


def small_request(api: str, model: str) -> dict[str, Any]:
    """`REQUEST` in one of the three APIs."""
    system, *messages = REQUEST["messages"]
    if api == "messages":
        return {**REQUEST, "model": model, "system": system["content"], "messages": messages}
    if api == "responses":
        return {
            "model": model,
            "store": False,
            "max_output_tokens": REQUEST["max_tokens"],
            "input": [system, *messages],
        }
    return {**REQUEST, "model": model}


def stream_ways() -> dict[str, Way]:
    return {
        "stream" if api == "chat" else f"{api}-stream": Way(
            f"one proxy, a stream of {TOKENS} tokens from {path}",
            1.1 if api == "chat" else None,
            {**small_request(api, STREAM), "stream": True},
            "stream",
            api,
        )
        for api, path in PATHS.items()
    }


def turn_ways(api: str) -> dict[str, Way]:
    what = f"an agent's turn to {PATHS[api]}"
    aim = 1.5 if api == "chat" else 3
    streamed = {**turn(api, STREAM), "stream": True}
    ways = {
        api: Way(f"one proxy, {what}", aim, turn(api, AGENT), "agent", api),
        f"{api}-hop": Way(f"two proxies, {what}", aim, turn(api, FAR_AGENT), "agent-hop", api),
        f"{api}-tools": Way(f"one proxy, {what}, and a tool call in {TOKENS} events", None, streamed, "stream", api),
        f"{api}-picture": Way(f"one proxy, {what} with a picture", None, with_picture(api, AGENT), "agent", api),
    }
    if api == "responses":
        stored = {**turn(api, AGENT), "store": True}
        ways[f"{api}-stored"] = Way(f"one proxy, {what}, stored", None, stored, "agent", api)
    return ways


WAYS = {
    "proxy": Way("one proxy", 1.2, REQUEST),
    "hop": Way("two proxies, mutual TLS 1.3 between them", 1.3, {**REQUEST, "model": FAR}, "hop"),
    **stream_ways(),
    **{name: way for api in PATHS for name, way in turn_ways(api).items()},
}
