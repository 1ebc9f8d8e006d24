"""Counts the instructions of requests and responses at two sizes, and fails unless they grow linearly."""

import argparse
import dataclasses
import json
import pathlib
import signal
import socket
import sys
import tempfile
import urllib.request
from collections.abc import Callable, Iterator

from agent_turn import PATHS
from counting import ANSWER_SECONDS, FAR, TOKEN, InferenceServer, Mesh
from proxy import PROGRAM
from ways import ANSWER

LAST_EVENTS = {"chat": b"[DONE]", "messages": b"message_stop", "responses": b"response.completed"}
TEXT = "word " * 40
# Ten times the size may cost this much more. Buffers that double make it a little more than ten.
LIMIT = 13


@dataclasses.dataclass
class Shape:
    dialect: str
    name: str
    request: Callable[[int], dict] = lambda _: {}
    """Members of the request, for a size."""
    deltas: Callable[[int], list[dict]] | None = None
    """What the server streams, for a size."""
    headers: dict[str, str] = dataclasses.field(default_factory=dict)


def turn(role: str, content: object = TEXT, **more: object) -> dict:
    return {"role": role, "content": content, **more}


def call(index: int, **function: str) -> dict:
    start = {"id": f"c{index}"} if "name" in function else {}
    return {"tool_calls": [{"index": index, **start, "function": function}]}


def request_shapes() -> Iterator[Shape]:
    def of(dialect: str, name: str, items: Callable[[int], list[dict]], **more: object) -> Shape:
        member = "input" if dialect == "responses" else "messages"
        return Shape(dialect, name, lambda size: {member: [turn("user"), *items(size), turn("user")], **more})

    for dialect in PATHS:
        yield of(dialect, "alternating messages", lambda size: [turn("assistant"), turn("user")] * (size // 2))
        for role in ("user", "assistant", "system"):
            yield of(dialect, f"{role} messages in a row", lambda size, role=role: [turn(role)] * size)
    yield of("messages", "blocks of a message", lambda size: [turn("user", [{"type": "text", "text": TEXT}] * size)])
    yield of("messages", "thinking blocks", lambda size: [
        turn("assistant", [{"type": "thinking", "thinking": TEXT}] * size)])
    yield of("messages", "calls and results", lambda size: [
        turn("assistant", [{"type": "tool_use", "id": f"c{n}", "name": "f", "input": {}} for n in range(size // 2)]),
        turn("user", [{"type": "tool_result", "tool_use_id": f"c{n}", "content": TEXT} for n in range(size // 2)])])
    yield Shape("messages", "tools", lambda size: {
        "tools": [{"name": f"f{n}", "description": TEXT} for n in range(size)]})
    yield of("responses", "parts of a message", lambda size: [
        turn("user", [{"type": "input_text", "text": TEXT}] * size)])
    yield of("responses", "reasoning items", lambda size: [
        *[{"type": "reasoning", "summary": [{"type": "summary_text", "text": TEXT}]}] * size, turn("assistant")])
    yield of("responses", "calls and results", lambda size: [
        *({"type": "function_call", "call_id": f"c{n}", "name": "f", "arguments": "{}"} for n in range(size // 2)),
        *({"type": "function_call_output", "call_id": f"c{n}", "output": TEXT} for n in range(size // 2))])
    yield of("responses", "stored messages", lambda size: [turn("user", f"{size} {TEXT}")] * size, store=True)
    yield Shape("responses", "tools", lambda size: {
        "tools": [{"type": "function", "name": f"f{n}", "description": TEXT} for n in range(size)]})


def response_shapes() -> Iterator[Shape]:
    text, thought = {"content": "a few words of text "}, {"reasoning": "a few words of thought "}
    streams: dict[str, Callable[[int], list[dict]]] = {
        "pieces of text": lambda size: [text] * size,
        "pieces of thought": lambda size: [thought] * size,
        "thought and text in turns": lambda size: [thought, text] * (size // 2),
        "pieces of a call beside a second": lambda size: [
            call(0, name="f", arguments='{"rows":[{}'), call(1, name="f", arguments="{}"),
            *[call(0, arguments=',{"a":1}')] * size, call(0, arguments="]}")],
        "calls": lambda size: [call(index, name="f", arguments="{}") for index in range(size)],
    }
    for name, deltas in streams.items():
        yield Shape("chat", f"{name}, resumable", deltas=deltas, headers={"Mesh-Resume": "continue"})
        yield Shape("messages", name, deltas=deltas)
        yield Shape("responses", f"{name}, stored", lambda _: {"store": True, "reasoning": {"summary": "auto"}}, deltas)


class StrictServer(InferenceServer):
    """Has chat completions only, and a template that refuses two messages of one role in a row."""

    def generate(self, connection: socket.socket, path: str, request: dict) -> None:
        roles = [message["role"] for message in request.get("messages", [])]
        if path == PATHS["chat"] and any(role == following != "tool" for role, following in zip(roles, roles[1:])):
            self.answer(connection, {"error": {"message": "Conversation roles must alternate"}}, b"400 Bad Request")
        else:
            super().generate(connection, path, request)


def instructions(mesh: Mesh, shape: Shape, size: int) -> float:
    """Of all threads of both nodes."""
    body = {"model": FAR, "max_tokens": 8, "input" if shape.dialect == "responses" else "messages": [turn("user")],
            "stream": shape.deltas is not None, **shape.request(size)}
    if shape.deltas:
        choices = [*({"delta": delta} for delta in shape.deltas(size)), {"delta": {}, "finish_reason": "stop"}]
        events = [*(json.dumps({"id": "c", "choices": [{"index": 0, **choice}]}) for choice in choices),
                  json.dumps({"choices": [], "usage": ANSWER["usage"]}), "[DONE]"]
        for event in events:
            mesh.server.events.put(f"data: {event}\n\n".encode())
        mesh.server.events.put(None)
    request = urllib.request.Request(mesh.url + PATHS[shape.dialect], json.dumps(body).encode(), {
        "Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json", **shape.headers})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=ANSWER_SECONDS) as response:
        answer = response.read()
    if shape.deltas and LAST_EVENTS[shape.dialect] not in answer:
        raise SystemExit(f"growth: {shape.dialect}, {shape.name}: the stream ends with {answer[-500:]!r}")
    return sum(sum(work["instructions"].values()) for threads in mesh.profile(2) for work in threads.values())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, prog="scripts/bench growth")
    parser.add_argument("--program", type=pathlib.Path, default=PROGRAM,
                        help="the node's program (default: $MESHNODE, or a release build)")
    parser.add_argument("--size", type=int, default=1000, help="the smaller size (default: 1000)")
    parser.add_argument("--only", default="", metavar="TEXT", help="only the shapes whose name has this text")
    options = parser.parse_args()
    # An end from outside stops the nodes too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))

    sizes, is_linear = (options.size, 10 * options.size), True
    print(f"{'Million instructions':58}{sizes[0]:>8,}{sizes[1]:>8,}  growth")
    with tempfile.TemporaryDirectory(prefix="meshnode-bench-") as folder:
        mesh = Mesh(options.program.resolve(), pathlib.Path(folder), StrictServer(), responses={"store": True})
        try:
            mesh.start()
            for shape in (*request_shapes(), *response_shapes()):
                if options.only in shape.name:
                    # What only a first request costs would hide growth.
                    _, small, large = (instructions(mesh, shape, size) for size in (10, *sizes))
                    is_linear &= large <= LIMIT * small
                    print(f"{shape.dialect:11}{shape.name:47}{small / 1e6:8.0f}{large / 1e6:8.0f}{large / small:8.1f}"
                          f"{'  OVER' if large > LIMIT * small else ''}", flush=True)
        finally:
            mesh.stop()
    sys.exit(not is_linear)


if __name__ == "__main__":
    main()
