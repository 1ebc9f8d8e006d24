"""The requests of each work. All text is generated before a measurement begins."""

from __future__ import annotations

import dataclasses
import functools
import itertools
import json
import random
from collections.abc import Callable

from testkit.inference.engine_costs import BYTES_PER_TOKEN

from .cases import Run
from .client import Conversation, Turn, message

TRACE_PART_MILLISECONDS = 600_000
TRACE_BLOCK_TOKENS = 512
BRIEF_INSTRUCTIONS = message("system", "Answer briefly.")
BRIEF_ANSWER_TOKENS = 20


def text(*name: object, size: int) -> str:
    """The same name gives the same text."""
    return random.Random(str(name)).randbytes(size // 2).hex()


@functools.cache
def block_message(role: str, block: int) -> bytes:
    return message(role, text(block, size=TRACE_BLOCK_TOKENS * BYTES_PER_TOKEN))


def chats(run: Run) -> list[Conversation]:
    """A part of a recorded chat service. Each block of the trace is a message."""
    assert run.trace
    rows = [json.loads(line) for line in run.trace.read_text().splitlines() if line.strip()]
    first = min(row["timestamp"] for row in rows)
    whole_parts = max((max(row["timestamp"] for row in rows) - first) // TRACE_PART_MILLISECONDS, 1)
    start = first + run.seed % whole_parts * TRACE_PART_MILLISECONDS
    # Conversations can share their first block, so the first two identify one.
    numbers: dict[tuple[int, ...], int] = {}
    conversations = []
    for row in rows:
        if not start <= row["timestamp"] < start + TRACE_PART_MILLISECONDS:
            continue
        blocks = row["hash_ids"]
        dialogue = list(map(block_message, itertools.cycle(("user", "assistant")), blocks[1:]))
        messages = [block_message("system", blocks[0]), *(dialogue or [message("user", "?")])]
        number = numbers.setdefault(tuple(blocks[:2]), len(numbers))
        turn = Turn(messages, output_tokens=max(row["output_length"], 1))
        conversations.append(Conversation(number, [turn], start_seconds=(row["timestamp"] - start) / 1000))
    return conversations


def agents(run: Run, count: int = 96, turns_each: int = 20, mean_pause_seconds: float = 2) -> list[Conversation]:
    """Agents with the same long instructions and a task each. Each turn adds an answer and a tool's result."""
    instructions = message("system", text("instructions", size=20_000))
    conversations = []
    for agent in range(count):
        draw = random.Random(f"{run.seed} {agent}")
        messages = [instructions, message("user", text(run.seed, agent, size=2000))]
        turns = []
        for turn in range(turns_each):
            pause_seconds = draw.expovariate(1 / mean_pause_seconds)
            turns.append(Turn(list(messages), output_tokens=draw.randint(30, 170), pause_seconds=pause_seconds))
            messages.append(message("assistant", text(run.seed, agent, turn, size=400)))
            messages.append(message("user", text(run.seed, agent, turn, "result", size=3600)))
        conversations.append(Conversation(agent, turns))
    return conversations


def brief_turn(prompt: str) -> Turn:
    return Turn([BRIEF_INSTRUCTIONS, message("user", prompt)], BRIEF_ANSWER_TOKENS)


def papers(run: Run, workers: int = 32, papers_each: int = 6, questions: int = 6) -> list[Conversation]:
    """Workers put several questions, one after another, to each of their texts."""
    return [Conversation(worker, [brief_turn(text(run.seed, worker, paper, size=14_000) + text(question, size=200))
                                  for paper in range(papers_each) for question in range(questions)])
            for worker in range(workers)]


def table(run: Run, workers: int = 64, rows_each: int = 30) -> list[Conversation]:
    """Rows that share a long beginning within one message."""
    beginning = text(run.seed, "beginning", size=12_000)
    return [Conversation(worker, [brief_turn(beginning + text(run.seed, worker, row, size=500))
                                  for row in range(rows_each)])
            for worker in range(workers)]


@dataclasses.dataclass(frozen=True)
class Work:
    conversations: Callable[[Run], list[Conversation]]
    #: A size of each server's cache that cannot hold all the text that is still in use.
    small_cache_tokens: int


WORKS = {
    "chats": Work(chats, small_cache_tokens=250_000),
    "agents": Work(agents, small_cache_tokens=150_000),
    "papers": Work(papers, small_cache_tokens=10_000),
    "table": Work(table, small_cache_tokens=2000),
}
