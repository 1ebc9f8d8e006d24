"""Starts each router before the servers' ports. Each function returns the URLs at which users enter."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import io
import pathlib
import shutil
from collections.abc import Callable

from testkit.processes import free_port
from testkit.real.programs import running
from testkit.rigs.harness import ROOT
from testkit.rigs.pooled_sites import PooledSites
from testkit.stand_ins.tcp_relay import DistantRelay

from .cases import SERVERS_PER_SITE, SITES, Run

SLOTS = 32
#: Real time for a router that is ready to check its servers and measure its links.
SETTLE_SECONDS = 3
NGINX_SERVER = """
    upstream servers {{ least_conn; {servers} keepalive 256; }}
    server {{
        listen 127.0.0.1:{port} backlog=1024;
        location / {{
            proxy_pass http://servers;
            proxy_http_version 1.1;
            proxy_set_header Connection "";
            proxy_buffering off;
            proxy_read_timeout 300s;
        }}
    }}"""


@dataclasses.dataclass(frozen=True)
class Setup:
    run: Run
    server_ports: list[int]
    folder: pathlib.Path
    #: Stops all that was started.
    stack: contextlib.ExitStack

    @property
    def round_trip_seconds(self) -> float:
        return self.run.case.round_trip_seconds / self.run.speed

    def link_first_site(self) -> list[int]:
        """Returns the ports at which a router at the first site reaches all servers."""
        if not self.round_trip_seconds:
            return self.server_ports
        relays = [self.stack.enter_context(contextlib.closing(DistantRelay(port, self.round_trip_seconds)))
                  for port in self.server_ports[SERVERS_PER_SITE:]]
        return self.server_ports[:SERVERS_PER_SITE] + [relay.port for relay in relays]


def url(port: int) -> str:
    return f"http://127.0.0.1:{port}"


def run_nginx(server_ports: list[int], folder: pathlib.Path, stack: contextlib.ExitStack) -> int:
    """Returns its port."""
    port: int = free_port()
    servers = " ".join(f"server 127.0.0.1:{server};" for server in server_ports)
    values = {"FOLDER": str(folder), "ROLE": "nginx", "SERVER": NGINX_SERVER.format(servers=servers, port=port)}
    text = (ROOT / "Benchmarks/nginx.conf.in").read_text()
    for name, value in values.items():
        text = text.replace(f"@{name}@", value)
    configuration = folder / "nginx.conf"
    configuration.write_text(text)
    command = [shutil.which("nginx") or "/usr/sbin/nginx", "-e", "stderr", "-p", folder, "-c", configuration]
    stack.enter_context(running(command, f"{url(port)}/health", folder, {}))
    return port


def run_smg(server_ports: list[int], folder: pathlib.Path, stack: contextlib.ExitStack) -> int:
    """Returns its port."""
    port: int = free_port()
    command = [ROOT / ".build-smg/bin/smg", "launch", "--host", "127.0.0.1", "--port", port, "--policy", "cache_aware",
               "--prometheus-host", "127.0.0.1", "--prometheus-port", free_port(), "--log-level", "error",
               "--disable-tokenizer-autoload", "--worker-urls", *map(url, server_ports)]
    stack.enter_context(running(command, f"{url(port)}/readiness", folder, {}))
    return port


def close_quietly(sites: PooledSites) -> None:
    """The rig prints its nodes' logs, for pytest."""
    with contextlib.redirect_stdout(io.StringIO()):
        sites.close()


def start_nodes(setup: Setup, ports: dict[str, list[int]], slots: int | None) -> list[str]:
    run = setup.run
    pools = {site: [f"{url(port)}/v1" for port in pool] for site, pool in ports.items()}
    programs = {site: run.old_program if site in run.case.old_sites else run.program for site in pools}
    sites = PooledSites(setup.folder, pools, backend={"slots": slots} if slots else {}, programs=programs,
                        round_trip_seconds=setup.round_trip_seconds, routing={"policy": "best"})
    setup.stack.callback(close_quietly, sites)
    return [node.api for node in sites.nodes]


def start_pool(setup: Setup) -> list[str]:
    return start_nodes(setup, {SITES[0]: setup.link_first_site()}, SLOTS)


def start_sites(setup: Setup, slots: int | None) -> list[str]:
    return start_nodes(setup, by_site(setup.server_ports), slots)


def by_site(values: list[int]) -> dict[str, list[int]]:
    """Groups a list that has one value for each server."""
    return {site: values[index * SERVERS_PER_SITE:(index + 1) * SERVERS_PER_SITE] for index, site in enumerate(SITES)}


ROUTERS: dict[str, Callable[[Setup], list[str]]] = {
    "limit": lambda setup: [url(setup.server_ports[0])],
    "nginx": lambda setup: [url(run_nginx(setup.link_first_site(), setup.folder, setup.stack))],
    "smg": lambda setup: [url(run_smg(setup.link_first_site(), setup.folder, setup.stack))],
    "pool": start_pool,
    "sites": functools.partial(start_sites, slots=SLOTS),
    "sites-no-slots": functools.partial(start_sites, slots=None),
}
