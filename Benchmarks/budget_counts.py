"""The requests, tokens and turns that have budgets, and how each is counted."""

import itertools
import json
import pathlib
import tempfile
from collections.abc import Sequence

from agent_turn import PATHS, turn, with_picture
from callgrind import REALLOC_COPIES
from counting import FAR, NEAR, REQUESTS, TOKEN, WRITING, Client, InferenceServer, Mesh, Result, Rounds
from proxy import MAX_KEYS, QUOTA, post
from token_server import delta
from ways import small_request

ROUNDS, TOKENS = 9, 50
# The tokens are numbered from here, so that all have one length.
FIRST_TOKEN = 10_000
TURN_ROUNDS, TURNS = 5, 4


def count_requests(mesh: Mesh, model: str, loops: list[Rounds], backgrounds: list[Rounds]) -> None:
    """One round of requests.

    :param loops: of the nodes that take part, in their order; `backgrounds` likewise"""
    mesh.begin_round(len(loops))
    mesh.ask(model)
    answering = mesh.profile(len(loops))
    mesh.let_write()
    writing = mesh.profile(len(loops))
    for node, rounds, background, while_answering, while_writing in zip(
        mesh.nodes, loops, backgrounds, answering, writing
    ):
        # The event loop is the thread that waits for connections again and again.
        waits = {thread: work["systemCalls"]["epoll_wait"] for thread, work in while_answering.items()}
        node.loop = node.loop or max(waits, key=lambda thread: waits[thread])
        rounds.works.append([while_answering.pop(node.loop)])
        # Timers run on the event loop while the clock is stepped on.
        del while_writing[node.loop]
        others = [*while_answering.values(), *while_writing.values()]
        for work in others:
            work["systemCalls"] = {name: count for name, count in work["systemCalls"].items() if WRITING.search(name)}
        background.works.append(others)


def count_tokens(mesh: Mesh, api: str, calls_tool: bool = False) -> Result:
    """The event loop's work for one token of text, or of a tool call's arguments."""
    client = Client(mesh.url)
    client.post(PATHS[api], {**small_request(api, NEAR), "stream": True})
    base = {"id": "chatcmpl-bench", "object": "chat.completion.chunk", "created": 1, "model": NEAR}

    def send(number: int) -> None:
        choice = {"index": 0, "delta": delta(number, FIRST_TOKEN * 2, calls_tool), "finish_reason": None}
        mesh.server.events.put(f"data: {json.dumps({**base, 'choices': [choice]})}\n\n".encode())

    numbers = itertools.count(FIRST_TOKEN)

    def send_tokens() -> None:
        for number in itertools.islice(numbers, TOKENS):
            send(number)
            client.receive(f" word{number}".encode())

    send(0)
    send_tokens()
    mesh.profile(1)
    rounds = Rounds()
    for _ in range(ROUNDS):
        send_tokens()
        rounds.works.append([mesh.profile(1)[0][mesh.nodes[0].loop]])
    last = {**base, "choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}]}
    mesh.server.events.put(f"data: {json.dumps(last)}\n\ndata: [DONE]\n\n".encode())
    mesh.server.events.put(None)
    client.receive(b"\r\n0\r\n\r\n")
    return rounds.result(TOKENS)


def count_turns(mesh: Mesh, api: str, request: dict, keys: Sequence[str] = (TOKEN,)) -> Result:
    """The work of all threads of both nodes for an agent's turn, without what they write later."""
    rounds = Rounds()
    next_key = itertools.cycle(keys)
    for _ in range(TURN_ROUNDS):
        mesh.let_write()
        mesh.begin_round(2)
        for _ in range(TURNS):
            mesh.client.token = next(next_key)
            mesh.client.post(PATHS[api], request)
            mesh.client.expect_answer(api)
        works = [work for node in mesh.profile(2) for work in node.values()]
        # Whether a buffer can grow in place depends on the holes in the heap, which differ from run to run.
        for work in works:
            work["instructions"].pop(REALLOC_COPIES, None)
        rounds.works.append(works)
    result = rounds.result(TURNS)
    # How many calls it takes to read and write a large body depends on the kernel's buffers.
    del result.counts["systemCalls"]
    return result


def count_turns_with_keys(program: pathlib.Path, folder: pathlib.Path) -> Result:
    """Each turn has another of a thousand keys. A quota would change the other counts, so these nodes are new."""
    folder.mkdir()
    mesh = Mesh(program, folder, InferenceServer(), quotas=[QUOTA])
    try:
        mesh.start()
        keys = [post(f"{mesh.url}/v1/keys", TOKEN, {"name": f"key{number}"})["key"] for number in range(MAX_KEYS)]
        return count_turns(mesh, "chat", turn("chat", NEAR), keys)
    finally:
        mesh.stop()


def count_turns_with_choice(program: pathlib.Path, folder: pathlib.Path) -> Result:
    folder.mkdir()
    mesh = Mesh(program, folder, InferenceServer(), has_choice=True)
    try:
        mesh.start()
        return count_turns(mesh, "chat", turn("chat", NEAR))
    finally:
        mesh.stop()


def count_all(program: pathlib.Path) -> dict[str, Result]:
    """Results by the names that budgets.json has."""
    with tempfile.TemporaryDirectory(prefix="meshnode-bench-") as folder:
        mesh = Mesh(program, pathlib.Path(folder), InferenceServer(), responses={"store": True})
        try:
            mesh.start()
            near, near_background = Rounds(), Rounds()
            entry, serving = Rounds(), Rounds()
            # Apart: the nodes' rare timers may take turns, and leave no round without any.
            entry_background, serving_background = Rounds(), Rounds()
            for _ in range(ROUNDS):
                count_requests(mesh, NEAR, [near], [near_background])
            for _ in range(ROUNDS):
                count_requests(mesh, FAR, [entry, serving], [entry_background, serving_background])
            tokens = {"token.eventLoop": count_tokens(mesh, "chat")}
            for api in ("messages", "responses"):
                tokens[f"token.{api}"] = count_tokens(mesh, api)
                tokens[f"token.{api}Call"] = count_tokens(mesh, api, calls_tool=True)
            turns = {f"turn.{api}": count_turns(mesh, api, turn(api, NEAR)) for api in PATHS}
            turns["turn.hop"] = count_turns(mesh, "messages", turn("messages", FAR))
            turns["turn.picture"] = count_turns(mesh, "messages", with_picture("messages", NEAR))
            turns["turn.stored"] = count_turns(mesh, "responses", {**turn("responses", NEAR), "store": True})
        finally:
            mesh.stop()
        turns["turn.keys"] = count_turns_with_keys(program, pathlib.Path(folder) / "keys")
        turns["turn.choice"] = count_turns_with_choice(program, pathlib.Path(folder) / "choice")
    return {
        "request.eventLoop": near.result(REQUESTS),
        "request.background": near_background.result(REQUESTS),
        "hop.entryEventLoop": entry.result(REQUESTS),
        "hop.servingEventLoop": serving.result(REQUESTS),
        "hop.entryBackground": entry_background.result(REQUESTS),
        "hop.servingBackground": serving_background.result(REQUESTS),
        **tokens,
        **turns,
    }
