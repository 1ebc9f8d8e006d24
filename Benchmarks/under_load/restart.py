"""Chat at three replicas behind nginx, while each restarts. The servers are stand-ins. One JSON line a run."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import math
import pathlib
import tempfile
import time
from collections.abc import Callable

from cache_routing.routers import SETTLE_SECONDS, close_quietly, url

from testkit.inference.stepping_server import SteppingServer
from testkit.processes import release_ports
from testkit.rigs.job_sites import Node
from testkit.rigs.replicas import Replicas, nginx, stop

from .main import raise_file_limit
from .routers import api_port, tokens
from .works import DEFAULT_SERVERS, Figures, Run, questions, summary

REPLICAS = 3
QUESTIONS_PER_SECOND = 20
#: All replicas run for this long before and after each restart.
UP_SECONDS = 15
DOWN_SECONDS = 10

#: How each replica ends. `none` is the same load without a restart.
ENDS: dict[str, Callable[[Node], None] | None] = {"none": None, "stop": stop, "kill": Node.kill}


def restart_each(nodes: list[Node], end: Callable[[Node], None] | None) -> None:
    time.sleep(UP_SECONDS)
    for node in nodes:
        if end:
            end(node)
        time.sleep(DOWN_SECONDS)
        if end:
            node.start()
        time.sleep(UP_SECONDS)


def start_site(server_ports: list[int], folder: pathlib.Path, stack: contextlib.ExitStack) -> tuple[list[Node], int]:
    """Returns the replicas, and the port of the load balancer."""
    model = {"id": "m", "backend": {"kind": "openai", "urls": [f"{url(port)}/v1" for port in server_ports]}}
    site = Replicas(folder, REPLICAS, models=[model], tokens=tokens(), loops=1)
    stack.callback(close_quietly, site)
    balancer = stack.enter_context(nginx(folder, site.nodes))
    return site.nodes, api_port(balancer)


async def perform(end: str, seed: int, folder: pathlib.Path) -> Figures:
    servers = [SteppingServer() for _ in range(DEFAULT_SERVERS)]
    with contextlib.ExitStack() as stack:
        stack.callback(release_ports)
        for server in servers:
            stack.callback((await server.start()).close)
        nodes, port = await asyncio.to_thread(start_site, [server.port for server in servers], folder, stack)
        await asyncio.sleep(SETTLE_SECONDS)
        run = Run([port], servers, has_batches=False, seed=seed)
        asking = asyncio.create_task(questions(run, QUESTIONS_PER_SECOND, math.inf))
        await asyncio.to_thread(restart_each, nodes, ENDS[end])
        asking.cancel()
        await asyncio.gather(*run.tasks)
        return summary(run.answers["chat"])


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench restart", description=__doc__)
    parser.add_argument("--end", nargs="+", choices=ENDS, default=list(ENDS), help="stop is SIGTERM, kill is SIGKILL")
    parser.add_argument("--seed", type=int, default=0, help="picks texts, lengths and arrival times")
    options = parser.parse_args()
    raise_file_limit()
    for end in options.end:
        with tempfile.TemporaryDirectory(prefix="restart-") as folder:
            figures = asyncio.run(perform(end, options.seed, pathlib.Path(folder)))
        print(json.dumps({"end": end, "seed": options.seed, **figures}), flush=True)


if __name__ == "__main__":
    main()
