"""Starts each router before the servers' ports, with its default settings."""

from __future__ import annotations

import contextlib
import dataclasses
import hashlib
import pathlib
from collections.abc import Callable

from cache_routing.routers import close_quietly, run_nginx, run_smg, url

from testkit.rigs.job_sites import Node
from testkit.rigs.pooled_sites import PooledSites, token_settings

from .client import USER_TOKENS

SITES = ("a", "b", "c", "d")


@dataclasses.dataclass(frozen=True)
class Setup:
    program: pathlib.Path
    server_ports: list[int]
    #: The node's `limits`, if the work sets any.
    limits: dict[str, int]
    folder: pathlib.Path
    #: Stops all that was started.
    stack: contextlib.ExitStack


def tokens() -> list[dict[str, str]]:
    """An entry node's setting of that name."""
    users = [{"name": f"person{number}", "role": "user", "sha256": hashlib.sha256(token.encode()).hexdigest()}
             for number, token in enumerate(USER_TOKENS)]
    return users + [entry for entry in token_settings() if entry["name"] == entry["role"]]


def api_port(node: Node) -> int:
    return int(node.api.rpartition(":")[2])


def start_nodes(setup: Setup, site_count: int) -> int:
    sites = SITES[:min(site_count, len(setup.server_ports))]
    pools = {site: [f"{url(port)}/v1" for port in setup.server_ports[index::len(sites)]]
             for index, site in enumerate(sites)}
    nodes = PooledSites(setup.folder, pools, programs=dict.fromkeys(sites, setup.program), tokens=tokens(),
                        limits=setup.limits, routing={"policy": "best"})
    setup.stack.callback(close_quietly, nodes)
    return api_port(nodes.nodes[0])


#: Each returns the port at which users enter.
ROUTERS: dict[str, Callable[[Setup], int]] = {
    "nginx": lambda setup: run_nginx(setup.server_ports, setup.folder, setup.stack),
    "smg": lambda setup: run_smg(setup.server_ports, setup.folder, setup.stack),
    "pool": lambda setup: start_nodes(setup, site_count=1),
    "sites": lambda setup: start_nodes(setup, site_count=len(SITES)),
}
#: Behind the others, a script stands for a batch.
ROUTERS_WITH_BATCHES = ("pool", "sites")
