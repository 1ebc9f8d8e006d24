"""Starts each router before the servers' ports, with its default settings."""

from __future__ import annotations

import contextlib
import dataclasses
import hashlib
import itertools
import pathlib
from collections.abc import Callable

from cache_routing.routers import close_quietly, run_nginx, run_smg, url

from testkit.rigs.job_sites import Node
from testkit.rigs.pooled_sites import PooledSites, token_settings
from testkit.rigs.replicas import Replicas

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
    #: As in `Work`.
    model: dict[str, str] = dataclasses.field(default_factory=dict)
    entries: int = 1
    #: Set if every second site runs another program.
    other_program: pathlib.Path | None = None


def tokens() -> list[dict[str, str]]:
    """An entry node's setting of that name."""
    users = [{"name": f"person{number}", "role": "user", "sha256": hashlib.sha256(token.encode()).hexdigest()}
             for number, token in enumerate(USER_TOKENS)]
    return users + [entry for entry in token_settings() if entry["name"] == entry["role"]]


def api_port(node: Node) -> int:
    return int(node.api.rpartition(":")[2])


def start_nodes(setup: Setup, site_count: int) -> list[int]:
    sites = SITES[:min(site_count, len(setup.server_ports))]
    pools = {site: [f"{url(port)}/v1" for port in setup.server_ports[index::len(sites)]]
             for index, site in enumerate(sites)}
    programs = dict(zip(sites, itertools.cycle([setup.program, setup.other_program or setup.program])))
    nodes = PooledSites(setup.folder, pools, programs=programs, tokens=tokens(),
                        model_settings=setup.model, limits=setup.limits, routing={"policy": "best"})
    setup.stack.callback(close_quietly, nodes)
    return [api_port(node) for node in nodes.nodes[:setup.entries]]


def start_replicas(setup: Setup) -> list[int]:
    """Two replicas of one site share all servers, and get the requests in rotation."""
    urls = [f"{url(port)}/v1" for port in setup.server_ports]
    model = {"id": "m", "backend": {"kind": "openai", "urls": urls}, **setup.model}
    site = Replicas(setup.folder, 2, models=[model], tokens=tokens(), limits=setup.limits)
    setup.stack.callback(close_quietly, site)
    return [api_port(node) for node in site.nodes]


def start_routers(setup: Setup, start: Callable[[list[int], pathlib.Path, contextlib.ExitStack], int]) -> list[int]:
    folders = [setup.folder / str(number) for number in range(setup.entries)]
    for folder in folders:
        folder.mkdir()
    return [start(setup.server_ports, folder, setup.stack) for folder in folders]


#: Each returns the ports at which users enter.
ROUTERS: dict[str, Callable[[Setup], list[int]]] = {
    "nginx": lambda setup: start_routers(setup, run_nginx),
    "smg": lambda setup: start_routers(setup, run_smg),
    "pool": lambda setup: start_nodes(setup, site_count=1),
    "replicas": start_replicas,
    "sites": lambda setup: start_nodes(setup, site_count=len(SITES)),
}
#: Behind the others, a script stands for a batch.
ROUTERS_WITH_BATCHES = ("pool", "replicas", "sites")
