"""One run: new stand-ins, a new router, and one work."""

from __future__ import annotations

import contextlib
import pathlib
import tempfile
import time

from testkit.inference.caching_server import CachingServer
from testkit.inference.engine_costs import Costs
from testkit.processes import release_ports

from .cases import SERVERS, Run
from .client import Client
from .results import Result, summarize
from .routers import ROUTERS, SETTLE_SECONDS, Setup, by_site
from .works import WORKS


def server_costs(run: Run) -> list[Costs]:
    if not run.case.has_cache:
        costs = Costs(cache_tokens=0)
    elif run.case.has_small_cache:
        costs = Costs(cache_tokens=WORKS[run.work].small_cache_tokens)
    else:
        costs = Costs()
    if run.router == "limit":
        return [costs.combined(SERVERS).faster(run.speed)]
    return [costs.faster(speed * run.speed) for speed in run.case.speeds]


def measure(run: Run) -> Result:
    conversations = WORKS[run.work].conversations(run)
    with tempfile.TemporaryDirectory(prefix="caches-") as folder, contextlib.ExitStack() as stack:
        stack.callback(release_ports)
        servers = [stack.enter_context(contextlib.closing(CachingServer(costs, run.case.reports_cached_tokens)))
                   for costs in server_costs(run)]
        urls = ROUTERS[run.router](Setup(run, [server.port for server in servers], pathlib.Path(folder), stack))
        time.sleep(SETTLE_SECONDS)
        client = Client(urls, users=run.case.users, is_streamed=run.case.is_streamed, speed=run.speed)
        client.run(conversations)
    requests = by_site([server.requests for server in servers])
    return summarize(client, work=run.work, case=run.case_name, router=run.router, seed=run.seed,
                     prompt_tokens=sum(server.prompt_tokens for server in servers),
                     cached_tokens=sum(server.cached_tokens for server in servers),
                     site_requests=[sum(counts) for counts in requests.values() if counts])
