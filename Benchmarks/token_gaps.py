"""How far the gaps between one user's tokens grow while another user's agents send their turns. See README.md."""

import argparse
import contextlib
import http.client
import itertools
import json
import multiprocessing
import os
import pathlib
import statistics
import tempfile
import time
from collections.abc import Iterator

import proxy
from agent_turn import PATHS
from nginx_servers import backend_server, reading_server
from ways import WAYS

TURNS_A_SECOND = 100


def connect(server: proxy.Server) -> http.client.HTTPConnection:
    return http.client.HTTPConnection(server.url.removeprefix("http://"), timeout=10)


def ask(connection: http.client.HTTPConnection, token: str, path: str, body: bytes) -> http.client.HTTPResponse:
    connection.request("POST", path, body, {"Authorization": f"Bearer {token}"})
    response = connection.getresponse()
    if response.status != 200:
        raise SystemExit(f"token_gaps: {path} answered {response.status}: {response.read().decode()}")
    return response


def send_turns(server: proxy.Server, api: str) -> None:
    connection = connect(server)
    body = json.dumps(WAYS[api].request).encode()
    began = time.monotonic()
    for number in itertools.count(1):
        ask(connection, server.keys[0], PATHS[api], body).read()
        time.sleep(max(0, began + number / TURNS_A_SECOND - time.monotonic()))


@contextlib.contextmanager
def turns(server: proxy.Server, api: str) -> Iterator[None]:
    agent = multiprocessing.Process(target=send_turns, args=(server, api))
    agent.start()
    try:
        yield
        if not agent.is_alive():
            raise SystemExit("token_gaps: a turn has failed")
    finally:
        agent.kill()
        agent.join()


def gaps(server: proxy.Server, seconds: float) -> list[float]:
    """The milliseconds between the events of streams, one after the other."""
    connection = connect(server)
    body = json.dumps(WAYS["stream"].request).encode()
    found: list[float] = []
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        response = ask(connection, server.token, PATHS["chat"], body)
        times = [time.monotonic() for line in response if b'"content"' in line]
        found += [(later - earlier) * 1000 for earlier, later in itertools.pairwise(times)]
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, prog="scripts/bench token-gaps")
    parser.add_argument("--seconds", type=proxy.positive, default=2, help="length of a measurement (default 2)")
    parser.add_argument("--repeats", type=int, default=5, help="measurements of each case, alternating (default 5)")
    options = parser.parse_args()
    os.sched_setaffinity(0, {proxy.LOAD_CPU})
    found: dict[str, list[float]] = {case: [] for case in ("alone", *PATHS)}
    with tempfile.TemporaryDirectory(prefix="meshnode-bench-") as name, contextlib.ExitStack() as stack:
        folder = pathlib.Path(name)
        backend, tokens, reader = proxy.free_port(), proxy.free_port(), proxy.free_port()
        servers = backend_server(backend) + reading_server(reader, backend)
        stack.enter_context(proxy.nginx("backend", servers, proxy.LOAD_CPU, folder))
        stack.enter_context(proxy.token_server(tokens, folder))
        server, *_ = stack.enter_context(proxy.nodes(backend, tokens, reader, folder, loops=1, keys=1))
        for _ in range(options.repeats):
            for case, samples in found.items():
                with contextlib.nullcontext() if case == "alone" else turns(server, case):
                    samples += gaps(server, options.seconds)
    print(f"{'beside':12}{'gaps':>8}{'p50 ms':>8}{'p99 ms':>8}")
    for case, samples in found.items():
        percentiles = statistics.quantiles(samples, n=100)
        print(f"{case:12}{len(samples):8}{percentiles[49]:8.2f}{percentiles[98]:8.2f}")


if __name__ == "__main__":
    main()
