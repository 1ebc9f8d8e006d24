"""What users do in each work, and the figures that it yields. Rates and numbers of users are for eight servers."""

from __future__ import annotations

import asyncio
import collections
import dataclasses
import functools
import itertools
import math
import random
import statistics
import time
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine

from testkit.inference.stepping_engine import BYTES_PER_TOKEN, Hardware
from testkit.inference.stepping_server import SteppingServer

from .client import CHAT_USERS, USER_TOKENS, Answer, ask, call, chat_body, upload_rows

Figures = dict[str, object]

DEFAULT_SERVERS = 8
ROWS = 2400
ROW_POLL_SECONDS = 0.1
#: The script that stands for a batch has this many requests in flight.
SCRIPT_REQUESTS = 256
#: Under overload, an answer is good if it begins within this time.
GOOD_SECONDS = 5
#: The work `reasoning` has texts that are this many times shorter than real ones, so that a run takes minutes.
REASONING_SHORTENING = 8
#: With those texts, as many requests fit into the memory, and a step takes as long.
REASONING_HARDWARE = Hardware(context_token_seconds=Hardware.context_token_seconds * REASONING_SHORTENING,
                              memory_tokens=Hardware.memory_tokens // REASONING_SHORTENING)


class Run:
    def __init__(self, ports: list[int], servers: list[SteppingServer], has_batches: bool, seed: int,
                 is_sticky: bool = False):
        """Requests go to `ports` in turn, or if `is_sticky` always to the same one for a conversation."""
        self.ports = ports
        self.port = ports[0]
        self.is_sticky = is_sticky
        self.turns = itertools.count()
        self.servers = servers
        self.has_batches = has_batches
        self.seed = seed
        self.began_at = time.monotonic()
        self.answers: dict[str, list[Answer]] = collections.defaultdict(list)
        self.tasks: set[asyncio.Task[object]] = set()

    def scaled(self, amount: float) -> float:
        return amount * len(self.servers) / DEFAULT_SERVERS

    def draws(self, *name: object) -> random.Random:
        return random.Random(f"{self.seed} {name}")

    def text(self, tokens: float, *name: object) -> str:
        """The same name gives the same text."""
        return self.draws(*name).randbytes(int(tokens) * BYTES_PER_TOKEN // 2 + 1).hex()

    def spawn(self, work: Coroutine[None, None, object]) -> None:
        task = asyncio.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def until(self, seconds: float) -> None:
        await asyncio.sleep(self.began_at + seconds - time.monotonic())

    async def ask(self, group: str, user: int, texts: list[str], tokens: int, is_stream: bool = True) -> bool:
        answer = Answer(time.monotonic(), tokens)
        self.answers[group].append(answer)
        number = zlib.crc32(texts[1].encode()) if self.is_sticky else next(self.turns)
        await ask(self.ports[number % len(self.ports)], user, chat_body(texts, tokens, is_stream), answer)
        return answer.failure is None

    def asked_after(self, group: str, seconds: float) -> list[Answer]:
        return [answer for answer in self.answers[group] if answer.asked_at >= self.began_at + seconds]

    async def rows_per_second(self) -> float:
        """Waits for the end of the batch that has just begun."""
        since = time.monotonic()
        count = round(self.scaled(ROWS))
        while sum(server.whole_answers for server in self.servers) < count:
            await asyncio.sleep(ROW_POLL_SECONDS)
        return round(count / (time.monotonic() - since), 1)


def summary(answers: list[Answer]) -> Figures:
    """A request without a first token counts with the time that it has waited."""
    now = time.monotonic()
    waits = sorted((answer.first_token_at or now) - answer.asked_at for answer in answers if not answer.failure) or [0]
    token_times = [(answer.ended_at - answer.first_token_at) / (answer.tokens - 1)
                   for answer in answers if answer.ended_at and answer.first_token_at]
    return {"requests": len(answers), "firstTokenSeconds": round(statistics.fmean(waits), 2),
            "p95FirstTokenSeconds": round(waits[len(waits) * 95 // 100], 2),
            "tokenMilliseconds": round(1000 * statistics.fmean(token_times or [0])),
            "unfinished": sum(not answer.failure and not answer.ended_at for answer in answers),
            "failed": collections.Counter(answer.failure for answer in answers if answer.failure)}


def lognormal(draws: random.Random, median: float, sigma: float, most: int) -> int:
    return max(int(min(draws.lognormvariate(math.log(median), sigma), most)), 2)


async def arrivals(run: Run, draws: random.Random, per_second: float, seconds: float) -> AsyncIterator[int]:
    """Yields the number of each request when it is due. The times are random."""
    moment = 0.0
    for number in itertools.count():
        moment += draws.expovariate(run.scaled(per_second))
        if moment > seconds:
            return
        await run.until(moment)
        yield number


async def questions(run: Run, per_second: float, seconds: float, median_tokens: int = 800) -> None:
    """Single questions of forty users, whether or not earlier ones are answered."""
    draws = run.draws("questions")
    async for number in arrivals(run, draws, per_second, seconds):
        question = run.text(lognormal(draws, median_tokens, 0.9, 16_000), "question", number)
        user = 1 + number % CHAT_USERS
        run.spawn(run.ask("chat", user, ["Be helpful.", question], lognormal(draws, 170, 0.6, 800)))


async def ask_until_answered(port: int, body: dict[str, object]) -> None:
    answer = Answer(0, 0)
    while answer.ended_at is None:
        await ask(port, 0, body, answer)


async def prepare_batch(run: Run) -> Callable[[], Coroutine[None, None, object]]:
    """Returns what starts a batch whose rows have about 3,000 tokens. The run's clock starts anew."""
    draws = run.draws("rows")
    instructions = run.text(200, "instructions")
    rows = [chat_body([instructions, run.text(draws.uniform(1000, 4600), "row", number)], draws.randint(50, 150), False)
            for number in range(round(run.scaled(ROWS)))]
    remaining = iter(rows)

    async def send_rows() -> None:
        for row in remaining:
            await ask_until_answered(run.port, row)

    async def run_script() -> None:
        await asyncio.gather(*(send_rows() for _ in range(round(run.scaled(SCRIPT_REQUESTS)))))

    request = await upload_rows(run.port, rows) if run.has_batches else None
    run.began_at = time.monotonic()
    return functools.partial(call, run.port, "/v1/batches", request) if request else run_script


async def chat(run: Run) -> Figures:
    await questions(run, 8, 80)
    await run.until(85)
    return {"chat": summary(run.answers["chat"])}


async def reasoning(run: Run) -> Figures:
    """Short questions with long and very unequal answers, at about the rate that the KV memory allows."""
    draws = run.draws("problems")
    requests = []
    async for number in arrivals(run, draws, 36, 100):
        problem = run.text(draws.uniform(20, 60), "problem", number)
        asking = run.ask("chat", 1 + number % CHAT_USERS, ["Think.", problem], lognormal(draws, 450, 0.9, 2500))
        requests.append(asyncio.create_task(asking))
    await asyncio.gather(*requests)
    return {"chat": summary(run.answers["chat"])}


async def rows(run: Run) -> Figures:
    start_batch = await prepare_batch(run)
    run.spawn(start_batch())
    return {"rowsPerSecond": await run.rows_per_second()}


async def batch(run: Run) -> Figures:
    start_batch = await prepare_batch(run)
    run.spawn(questions(run, 8, math.inf))
    await run.until(10)
    run.spawn(start_batch())
    rows_per_second = await run.rows_per_second()
    return {"chat": summary(run.asked_after("chat", 10)), "rowsPerSecond": rows_per_second}


@dataclasses.dataclass(frozen=True)
class Agents:
    """Agents with common instructions and a task each. Each turn adds a tool's result."""

    count: int
    turns: int
    instruction_tokens: int
    task_tokens: int
    result_tokens: int
    pause_seconds: float
    has_own_users: bool = False

    async def run_one(self, run: Run, number: int) -> None:
        """A failed turn is repeated."""
        draws = run.draws("agent", number)
        user = number % len(USER_TOKENS) if self.has_own_users else 0
        texts = [run.text(self.instruction_tokens, "instructions"), run.text(self.task_tokens, "task", number)]
        await asyncio.sleep(draws.uniform(0, 8))
        for turn in range(self.turns):
            tokens = draws.randint(30, 170)
            while not await run.ask("agents", user, texts, tokens):
                await asyncio.sleep(1)
            result = run.text(self.result_tokens * draws.uniform(0.2, 1.6), "result", number, turn)
            texts += [run.text(tokens, "call", number, turn), result]
            await asyncio.sleep(draws.expovariate(1 / self.pause_seconds))

    async def perform(self, run: Run) -> Figures:
        await asyncio.gather(*(self.run_one(run, number) for number in range(round(run.scaled(self.count)))))
        return {"agents": summary(run.answers["agents"])}


ONE_USERS_AGENTS = Agents(count=96, turns=12, instruction_tokens=5000, task_tokens=3000, result_tokens=1000,
                          pause_seconds=2)
TEAM = Agents(count=96, turns=10, instruction_tokens=16_000, task_tokens=500, result_tokens=1000, pause_seconds=2,
              has_own_users=True)
#: Their contexts outgrow the KV memory.
HEAVY_AGENTS = Agents(count=200, turns=1000, instruction_tokens=5000, task_tokens=6000, result_tokens=2000,
                      pause_seconds=0.5)


async def heavy(run: Run, stretch: float = 1) -> Figures:
    run.spawn(HEAVY_AGENTS.perform(run))
    await questions(run, 4, 80 * stretch)
    await run.until(88 * stretch)
    turns = sum(answer.ended_at is not None for answer in run.answers["agents"])
    return {"chat": summary(run.asked_after("chat", 40 * stretch)), "turns": turns}


async def overload(run: Run) -> Figures:
    await questions(run, 60, 120, median_tokens=1350)
    await run.until(120 + GOOD_SECONDS)
    late = run.asked_after("chat", 60)
    good = sum((answer.first_token_at or math.inf) - answer.asked_at <= GOOD_SECONDS for answer in late)
    return {"chat": summary(late), "goodPerSecond": round(good / 60, 1)}


def short_chat(run: Run, number: int) -> tuple[list[str], int]:
    """The texts and the answer's tokens of a request with about the lengths of ShareGPT's."""
    draws = run.draws("short chat", number)
    question = run.text(lognormal(draws, 130, 1, 1024), number)
    return ["Be helpful.", question], lognormal(draws, 150, 0.8, 1000)


async def burst(run: Run) -> Figures:
    requests = [run.ask("burst", 0, *short_chat(run, number), is_stream=False) for number in range(1000)]
    answered = sum(await asyncio.gather(*requests))
    return {"answered": answered, "perSecond": round(answered / (time.monotonic() - run.began_at), 1)}


@dataclasses.dataclass(frozen=True)
class Work:
    perform: Callable[[Run], Awaitable[Figures]]
    limits: dict[str, int] = dataclasses.field(default_factory=dict)
    #: Further settings of the model.
    model: dict[str, str] = dataclasses.field(default_factory=dict)
    #: The routers, or the sites, at which requests enter.
    entries: int = 1
    is_sticky: bool = False
    hardware: Hardware = dataclasses.field(default_factory=Hardware)


WORKS = {
    "chat": Work(chat),
    "reasoning": Work(reasoning, hardware=REASONING_HARDWARE),
    "rows": Work(rows),
    "batch": Work(batch),
    "heavy": Work(heavy),
    "heavy-long": Work(functools.partial(heavy, stretch=2.5)),
    "overload": Work(overload, limits={"queueSeconds": 3}),
    "burst": Work(burst),
    "agents": Work(ONE_USERS_AGENTS.perform),
    "two-entries": Work(ONE_USERS_AGENTS.perform, entries=2),
    "sticky": Work(ONE_USERS_AGENTS.perform, entries=2, is_sticky=True),
    "team": Work(TEAM.perform),
    "team-shared": Work(TEAM.perform, model={"promptCache": "all"}),
}
