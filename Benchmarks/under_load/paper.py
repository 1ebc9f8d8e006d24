"""The experiments of FIRST's paper (arXiv 2510.13724) on stand-in servers. One JSON line a run."""

from __future__ import annotations

import argparse
import asyncio
import collections
import concurrent.futures
import contextlib
import dataclasses
import functools
import itertools
import json
import math
import pathlib
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable

from cache_routing.arguments import positive_integer

from testkit.inference.stepping_server import SteppingServer
from testkit.processes import release_ports
from testkit.rigs.harness import PROGRAM

from .client import CHAT_USERS, chat_body, run_batch
from .main import raise_file_limit
from .paper_server import HARDWARE
from .paper_ways import WAYS
from .routers import Setup
from .works import Figures, Run, short_chat

REQUESTS = 1000
#: At a low rate, fewer requests are sent.
MAX_SENDING_SECONDS = 60
SESSIONS = 700
REQUESTS_OF_SESSION = 2


def figures(run: Run) -> Figures:
    answers = run.answers["paper"]
    waits = [answer.ended_at - answer.asked_at for answer in answers if answer.ended_at]
    return {"requests": len(answers), "answered": len(waits), "medianSeconds": round(statistics.median(waits), 1),
            "perSecond": round(len(waits) / (time.monotonic() - run.began_at), 2),
            "failed": collections.Counter(answer.failure for answer in answers if answer.failure)}


async def at_rate(per_second: float, run: Run) -> Figures:
    draws = run.draws("arrivals")
    moment = 0.0
    requests = []
    for number in range(round(min(REQUESTS, per_second * MAX_SENDING_SECONDS))):
        moment += draws.expovariate(per_second)
        await run.until(moment)
        requests.append(asyncio.create_task(run.ask("paper", 0, *short_chat(run, number), is_stream=False)))
    await asyncio.gather(*requests)
    return figures(run)


async def sessions(run: Run) -> Figures:
    async def converse(session: int) -> None:
        for turn in range(REQUESTS_OF_SESSION):
            await run.ask("paper", session % (CHAT_USERS + 1), *short_chat(run, turn * SESSIONS + session))

    await asyncio.gather(*map(converse, range(SESSIONS)))
    return figures(run)


async def batch(run: Run) -> Figures:
    rows = [chat_body(*short_chat(run, number), is_stream=False) for number in range(REQUESTS)]
    answered = await run_batch(run.port, rows)
    return {"requests": REQUESTS, "answered": answered,
            "perSecond": round(answered / (time.monotonic() - run.began_at), 2)}


@dataclasses.dataclass(frozen=True)
class Experiment:
    perform: Callable[[Run], Awaitable[Figures]]
    servers: int = 1
    ways: tuple[str, ...] = tuple(WAYS)


at_once = functools.partial(at_rate, math.inf)
EXPERIMENTS = {
    "rate-1": Experiment(functools.partial(at_rate, 1)),
    "rate-5": Experiment(functools.partial(at_rate, 5)),
    "rate-10": Experiment(functools.partial(at_rate, 10)),
    "rate-20": Experiment(functools.partial(at_rate, 20)),
    "at-once": Experiment(at_once),
    # An endpoint for tasks has one server.
    "servers-2": Experiment(at_once, 2, ("direct", "job")),
    "servers-3": Experiment(at_once, 3, ("direct", "job")),
    "servers-4": Experiment(at_once, 4, ("direct", "job")),
    "sessions": Experiment(sessions),
    "batch": Experiment(batch, ways=("job", "task")),
}


async def perform(experiment: Experiment, way: str, seed: int, folder: pathlib.Path) -> Figures:
    servers = [SteppingServer(HARDWARE) for _ in range(experiment.servers)]
    with contextlib.ExitStack() as stack:
        stack.callback(release_ports)
        for server in servers:
            stack.callback((await server.start()).close)
        setup = Setup(PROGRAM, [server.port for server in servers], {}, folder, stack)
        port = await asyncio.to_thread(WAYS[way], setup)
        return await experiment.perform(Run([port], servers, has_batches=True, seed=seed))


def measure(seed: int, case: tuple[str, str]) -> Figures:
    name, way = case
    with tempfile.TemporaryDirectory(prefix="paper-") as folder:
        result = asyncio.run(perform(EXPERIMENTS[name], way, seed, pathlib.Path(folder)))
    return {"experiment": name, "way": way, "seed": seed, **result}


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench paper", description=__doc__)
    parser.add_argument("--experiment", nargs="+", choices=EXPERIMENTS, default=list(EXPERIMENTS))
    parser.add_argument("--way", nargs="+", choices=WAYS, default=list(WAYS))
    parser.add_argument("--seed", type=int, default=0, help="picks texts, lengths and arrival times")
    parser.add_argument("--jobs", type=positive_integer, default=1, help="measurements at a time")
    options = parser.parse_args()
    raise_file_limit()
    cases = [(name, way) for name, way in itertools.product(options.experiment, options.way)
             if way in EXPERIMENTS[name].ways]
    with concurrent.futures.ProcessPoolExecutor(options.jobs) as processes:
        for result in processes.map(functools.partial(measure, options.seed), cases):
            print(json.dumps(result), flush=True)


if __name__ == "__main__":
    main()
