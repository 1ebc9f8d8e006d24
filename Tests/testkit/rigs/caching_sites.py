"""Sites whose servers have vLLM's costs, and can be kept busy with a long prompt."""

import concurrent.futures
import contextlib
import pathlib
import random
import threading
from collections.abc import Iterator
from typing import Any

from testkit.inference.caching_server import CachingServer
from testkit.inference.engine_costs import BYTES_PER_TOKEN, Costs
from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS
from testkit.rigs.pooled_sites import PooledSites

HOLD = "Hold this prompt."


def text(name: object, tokens: int) -> str:
    """The same name gives the same text."""
    return random.Random(str(name)).randbytes(tokens * BYTES_PER_TOKEN // 2).hex()


class HoldingServer(CachingServer):
    def __init__(self, costs: Costs, released: threading.Event):
        self.released = released
        self.held: list[str] = []
        super().__init__(costs)

    def read_prompt(self, text: str, salt: str | None) -> dict:
        if not text.endswith(HOLD):
            return super().read_prompt(text, salt)
        self.held.append(text)
        self.released.wait(SECONDS)
        # As if all was cached, so that its wait says little of the server's speed.
        return {"prompt_tokens": 1, "prompt_tokens_details": {"cached_tokens": 1}}


class CachingSites(PooledSites):
    def __init__(self, folder: pathlib.Path, sizes: dict[str, int], costs: Costs = Costs(), slots: int = 8,
                 **settings: Any):
        """`sizes` has each site's number of servers. Users enter at the first site, `home`."""
        self.released = threading.Event()
        self.servers = {site: [HoldingServer(costs, self.released) for _ in range(n)] for site, n in sizes.items()}
        self.all_servers = [server for pool in self.servers.values() for server in pool]
        urls = {site: [server.url for server in pool] for site, pool in self.servers.items()}
        super().__init__(folder, urls, backend={"slots": slots}, **settings)
        for server in self.all_servers:
            self.callback(server.close)
        self.home = self.nodes[0]
        self.slots = [size * slots for size in sizes.values()]

    def __enter__(self) -> "CachingSites":
        def known_slots() -> list[int]:
            return [candidate["slots"] for candidate in self.home.read("/mesh/route?model=m")["candidates"]]

        try:
            wait_for("all servers are known", lambda: sorted(known_slots()) == sorted(self.slots), SECONDS)
        except BaseException:
            self.close()
            raise
        return self

    @property
    def read_tokens(self) -> int:
        return sum(server.read_tokens for server in self.all_servers)

    def receipt(self, request_id: str) -> dict:
        return wait_for("the receipt", lambda: self.home.read(f"/mesh/receipts/{request_id}"), SECONDS)

    @contextlib.contextmanager
    def busy(self, site: str, entry: int = 0, prompts: list[str] | None = None) -> Iterator[None]:
        """Long prompts wait at the site meanwhile. They have entered at the node with the index `entry`."""
        prompts = prompts or [text("long", 200_000)]
        self.released.clear()
        for server in self.all_servers:
            server.held.clear()
        with concurrent.futures.ThreadPoolExecutor(len(prompts)) as threads:
            try:
                for prompt in prompts:
                    threads.submit(self.nodes[entry].ask, prompt + HOLD, f"m@{site}", stream=True)
                wait_for("they wait", lambda: sum(len(each.held) for each in self.all_servers) == len(prompts), SECONDS)
                yield
            finally:
                self.released.set()
