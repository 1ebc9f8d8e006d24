"""Chat, batches and bursts behind each router. The servers are stand-ins that step like vLLM. One JSON line a run."""

from __future__ import annotations

import argparse
import asyncio
import concurrent.futures
import contextlib
import functools
import gc
import itertools
import json
import pathlib
import resource
import sys
import tempfile
import time

from cache_routing.arguments import existing_file, positive_integer
from cache_routing.routers import SETTLE_SECONDS

from testkit.inference.stepping_server import SteppingServer
from testkit.processes import release_ports
from testkit.rigs.harness import PROGRAM

from . import aims
from .routers import ROUTERS, ROUTERS_WITH_BATCHES, Setup
from .works import DEFAULT_SERVERS, WORKS, Figures, Run, Work

LAG_INTERVAL_SECONDS = 0.05


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/bench load", description=__doc__)
    parser.add_argument("--program", type=existing_file, default=PROGRAM, help="measure this one instead of a build")
    parser.add_argument("--old-program", type=existing_file, help="also measure four sites of this one, as `old`")
    parser.add_argument("--mixed", action="store_true", help="in `sites`, every second site runs the old program")
    parser.add_argument("--router", nargs="+", choices=ROUTERS, default=list(ROUTERS))
    parser.add_argument("--work", nargs="+", choices=WORKS, default=list(WORKS))
    parser.add_argument("--servers", type=positive_integer, default=DEFAULT_SERVERS, help="the load grows with them")
    parser.add_argument("--seed", nargs="+", type=int, default=[0], help="each picks texts, lengths and pauses")
    parser.add_argument("--jobs", type=positive_integer, default=1, help="measurements at a time")
    parser.add_argument("--load", type=existing_file, help="only hold the lines of an earlier run against the aims")
    options = parser.parse_args()
    if options.mixed and not options.old_program:
        parser.error("--mixed needs --old-program")
    return options


async def record_lags(lags: list[float]) -> None:
    """The servers and the users share one event loop. If it runs late, the figures are wrong."""
    while True:
        due = time.monotonic() + LAG_INTERVAL_SECONDS
        await asyncio.sleep(LAG_INTERVAL_SECONDS)
        lags.append(time.monotonic() - due)


async def perform(options: argparse.Namespace, work: str, router: str, seed: int, folder: pathlib.Path) -> Figures:
    details = WORKS[work]
    program, router = (options.old_program, "sites") if router == "old" else (options.program, router)
    servers = [SteppingServer(details.hardware) for _ in range(options.servers)]
    with contextlib.ExitStack() as stack:
        stack.callback(release_ports)
        for server in servers:
            stack.callback((await server.start()).close)
        setup = Setup(program, [server.port for server in servers], details.limits, folder, stack,
                      details.model, details.entries, options.old_program if options.mixed else None)
        ports = await asyncio.to_thread(ROUTERS[router], setup)
        await asyncio.sleep(SETTLE_SECONDS)
        run = Run(ports, servers, router in ROUTERS_WITH_BATCHES, seed, details.is_sticky)
        lags: list[float] = []
        run.spawn(record_lags(lags))
        figures = await details.perform(run)
        for task in run.tasks:
            task.cancel()
        await asyncio.gather(*run.tasks, return_exceptions=True)
    return {**figures, "preemptions": sum(server.engine.preemptions for server in servers),
            "p99LagSeconds": round(sorted(lags)[len(lags) * 99 // 100], 3)}


def measure(options: argparse.Namespace, case: tuple[str, str, int]) -> Figures:
    work, router, seed = case
    # A full collection would stall the servers.
    gc.disable()
    with tempfile.TemporaryDirectory(prefix="load-") as folder:
        figures = asyncio.run(perform(options, work, router, seed, pathlib.Path(folder)))
    gc.collect()
    return {"work": work, "router": router, "servers": options.servers, "seed": seed, **figures}


def applies(work: Work, router: str) -> bool:
    """One site has no choice of entries, and only nodes have a model's settings."""
    if router in ("pool", "replicas"):
        return work.entries == 1
    return router in ("sites", "old") or not work.model


def raise_file_limit() -> None:
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))


def main() -> None:
    options = parse_options()
    if options.load:
        print(aims.table([json.loads(line) for line in options.load.read_text().splitlines()]), end="")
        return
    raise_file_limit()
    routers = [*options.router, "old"] if options.old_program else options.router
    combinations = itertools.product(options.work, options.seed, routers)
    cases = [(work, router, seed) for work, seed, router in combinations if applies(WORKS[work], router)]
    results = []
    with concurrent.futures.ProcessPoolExecutor(options.jobs) as processes:
        for figures in processes.map(functools.partial(measure, options), cases):
            print(json.dumps(figures), flush=True)
            results.append(figures)
    print(aims.table(results), end="", file=sys.stderr)


if __name__ == "__main__":
    main()
