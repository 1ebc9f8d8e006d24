"""Measures completed against offered load, for a node with a share of one core. See README.md."""

import argparse
import contextlib
import dataclasses
import json
import multiprocessing
import pathlib
import resource
import socket
import ssl
import statistics
import sys
import tempfile
import threading
from collections.abc import Iterator

import httpx
from cpu_quota import cpu_quota
from open_loop import TIMEOUT_SECONDS, Client, serve
from ways import ANSWER, MODEL, REQUEST

from testkit.certificates import Authority
from testkit.processes import free_port, wait_for
from testkit.rigs import nodes

WAYS = {"kept": "Kept TLS connections", "new": "A new TLS connection each", "mesh": "Through another node"}
#: Offered loads, as multiples of the capacity.
LOADS = (0.5, 1, 2, 5, 10)
RECOVERY_LOAD = 0.5
RECOVERY_SECONDS = 5
#: The capacity is what this many connections complete without a pause, or what is completed of twice that load.
CAPACITY_CONNECTIONS = {"kept": 32, "new": 8, "mesh": 32}
UNLIMITED_RATE = 1e6
MAX_CONNECTIONS = 4000
SETTLE_SECONDS = TIMEOUT_SECONDS + 1
TARGET_SHARE = 0.8
READY_SECONDS = 70
WATCH_SECONDS = 0.25
CHAT = "/v1/chat/completions"


@dataclasses.dataclass
class Result:
    way: str
    #: In requests a second.
    capacity: float
    #: For each round: the requests completed a second at each of `LOADS`.
    rounds: list[list[float]]
    #: At `RECOVERY_LOAD`, from `RECOVERY_SECONDS` after the highest load: the share completed, and the median time.
    recovered_share: float
    recovered_milliseconds: float | None
    #: The share of the time in which the other node did not take this one for alive.
    suspected_share: float

    @property
    def completed(self) -> list[float]:
        """The mean of the rounds, at each load."""
        return [statistics.mean(rates) for rates in zip(*self.rounds)]

    @property
    def shares_of_rounds(self) -> list[float]:
        """For each round: what was completed at the highest load, as a share of what was at its best."""
        return [rates[-1] / max(*rates, 1) for rates in self.rounds]

    @property
    def shares(self) -> list[float]:
        """What was completed at each load, as a share of what was at the best."""
        return [completed / max(*self.completed, 1) for completed in self.completed]


@dataclasses.dataclass
class Sites:
    """`serving` has the model and the CPU quota, and its API has TLS. `entry` has neither."""

    serving_pid: int
    serving_port: int
    entry_port: int
    entry: httpx.Client

    def is_serving_alive(self) -> bool:
        sites = self.entry.get("/mesh/topology").json()["sites"]
        return any(site["site"] == "serving" and site["nodes"][0]["state"] == "alive" for site in sites)


@contextlib.contextmanager
def inference_server() -> Iterator[int]:
    answers = {b"/health": {}, b"/v1/models": {"data": [{"id": MODEL}]}, CHAT.encode(): ANSWER}
    with socket.create_server(("127.0.0.1", 0), backlog=MAX_CONNECTIONS) as listener:
        process = multiprocessing.Process(target=serve, args=(listener, answers), daemon=True)
        process.start()
        try:
            yield listener.getsockname()[1]
        finally:
            process.kill()
            process.join()


@contextlib.contextmanager
def running_sites(server_port: int) -> Iterator[Sites]:
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="meshnode-bench-")))
        authority = Authority("bench", folder / "ca")
        seed = f"127.0.0.1:{free_port()}"

        def start(site: str, mesh: str, **settings: object) -> tuple[int, int]:
            port = free_port()
            path = nodes.write_configuration(
                folder, authority.issue(site, "n1"), "bench", site, "n1", [seed] if mesh != seed else [], loops=1,
                listen={"api": f"127.0.0.1:{port}", "mesh": mesh}, **settings)
            nodes.tell(path, [authority.admission(name) for name in ("entry", "serving")])
            return stack.enter_context(nodes.serving(path))[0].pid, port

        api = authority.issue("serving", "api")
        backend = {"kind": "openai", "url": f"http://127.0.0.1:{server_port}/v1", "slots": MAX_CONNECTIONS}
        _, entry_port = start("entry", seed)
        pid, serving_port = start(
            "serving", f"127.0.0.1:{free_port()}", models=[{"id": MODEL, "backend": backend}],
            tls={"certificateFile": str(api.certificate_file), "keyFile": str(api.key_file)})
        entry = stack.enter_context(httpx.Client(
            base_url=f"http://127.0.0.1:{entry_port}", headers={"Authorization": f"Bearer {nodes.TOKENS['operator']}"},
            timeout=READY_SECONDS, trust_env=False))
        wait_for("the model answers", lambda: entry.post(CHAT, json=REQUEST).is_success, READY_SECONDS)
        yield Sites(pid, serving_port, entry_port, entry)


def make_client(way: str, sites: Sites) -> Client:
    body = json.dumps(REQUEST)
    request = (f"POST {CHAT} HTTP/1.1\r\nHost: node\r\nAuthorization: Bearer {nodes.TOKENS['user']}\r\n"
               f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}").encode()
    if way == "mesh":
        return Client(sites.entry_port, request, tls=None, keeps_connections=True)
    # Checking the certificate would only cost the client time.
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False
    tls.verify_mode = ssl.CERT_NONE
    return Client(sites.serving_port, request, tls, keeps_connections=way == "kept")


@contextlib.contextmanager
def watching(sites: Sites) -> Iterator[list[bool]]:
    """Collects whether the entry takes the serving node for alive."""
    samples = [sites.is_serving_alive()]
    is_over = threading.Event()

    def watch() -> None:
        while not is_over.wait(WATCH_SECONDS):
            samples.append(sites.is_serving_alive())

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield samples
    finally:
        is_over.set()
        thread.join()


def measure(way: str, sites: Sites, seconds: float, round_count: int) -> Result:
    with contextlib.closing(make_client(way, sites)) as client, watching(sites) as samples:
        def completed(rate: float, connections: int = MAX_CONNECTIONS) -> float:
            client.run(rate, SETTLE_SECONDS, connections)
            return len(client.run(rate, seconds, connections).latencies) / seconds

        # A node under a quota pauses for most of each 100 ms, in which a fixed number of connections wait.
        closed_loop = completed(UNLIMITED_RATE, CAPACITY_CONNECTIONS[way])
        capacity = max(closed_loop, completed(2 * closed_loop))
        # The loads alternate, so that a slow minute of the machine weighs on all of them.
        rounds = [[completed(capacity * load) for load in LOADS] for _ in range(round_count)]
        client.run(capacity * RECOVERY_LOAD, RECOVERY_SECONDS, MAX_CONNECTIONS)
        after = client.run(capacity * RECOVERY_LOAD, seconds, MAX_CONNECTIONS)
    return Result(
        way, capacity, rounds, recovered_share=min(len(after.latencies) / max(after.offered, 1), 1),
        recovered_milliseconds=statistics.median(after.latencies) * 1000 if after.latencies else None,
        suspected_share=samples.count(False) / len(samples))


def table(results: list[Result]) -> str:
    head = ["Clients", "Capacity", *(f"{load:g}x" for load in LOADS), f"{LOADS[-1]:g}x, of the best",
            "In single rounds", f"{RECOVERY_SECONDS} s later", "Suspected"]
    lines = ["| " + " | ".join(head) + " |", "|---" * len(head) + "|"]
    for result in results:
        median = "" if result.recovered_milliseconds is None else f" in {result.recovered_milliseconds:.0f} ms"
        spread = f"{min(result.shares_of_rounds) * 100:.0f} to {max(result.shares_of_rounds) * 100:.0f} %"
        cells = [WAYS[result.way], *(f"{rate:.0f}" for rate in (result.capacity, *result.completed)),
                 f"{result.shares[-1] * 100:.0f} %", spread, f"{result.recovered_share * 100:.0f} %{median}",
                 f"{result.suspected_share * 100:.0f} %"]
        lines.append("| " + " | ".join(cells) + " |")
    return "\n".join(lines)


def plot(results: list[Result]) -> str:
    """An SVG picture with one line for each way."""
    left, right, top, bottom = 60, 540, 20, 240

    def x(load: float) -> int:
        return round(left + (right - left) * load / LOADS[-1])

    def y(share: float) -> int:
        return round(bottom - (bottom - top) * share)

    parts = ['<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 560 290" width="560" font-family="sans-serif" '
             'font-size="12">', "<title>Completed against offered load</title>",
             '<rect width="560" height="290" fill="white"/>']
    for share in (0, 0.2, 0.4, 0.6, TARGET_SHARE, 1):
        style = 'stroke="#555" stroke-dasharray="4"' if share == TARGET_SHARE else 'stroke="#ddd"'
        parts.append(f'<path d="M{left} {y(share)}H{right}" {style}/>')
        parts.append(f'<text x="{left - 6}" y="{y(share) + 4}" text-anchor="end">{share * 100:.0f} %</text>')
    parts += [f'<text x="{x(load)}" y="{bottom + 16}" text-anchor="middle">{load:g}x</text>' for load in LOADS]
    parts.append(f'<text x="{x(LOADS[-1] / 2)}" y="280" text-anchor="middle">Offered load, in capacities</text>')
    parts.append(f'<text transform="translate(14 {y(0.5)}) rotate(-90)" text-anchor="middle">'
                 "Completed, of the best</text>")
    for row, (result, color) in enumerate(zip(results, ("#0072b2", "#d55e00", "#009e73"))):
        points = " ".join(f"{x(load)},{y(share)}" for load, share in zip((0, *LOADS), (0, *result.shares)))
        parts.append(f'<polyline points="{points}" fill="none" stroke="{color}" stroke-width="2"/>')
        parts.append(f'<text x="{x(6)}" y="{y(0.35) + 16 * row}" fill="{color}">{WAYS[result.way]}</text>')
    return "\n".join([*parts, "</svg>\n"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, prog="scripts/bench overload")
    parser.add_argument("--program", type=pathlib.Path, help="measure this program instead of a release build")
    parser.add_argument("--way", choices=list(WAYS), action="append", help="may be given again (default: all)")
    parser.add_argument("--share", type=float, default=0.1, help="the node's share of a core (default 0.1)")
    parser.add_argument("--seconds", type=float, default=6, help="length of each measurement (default 6)")
    parser.add_argument("--rounds", type=int, default=5, help="measurements of each load (default 5)")
    parser.add_argument("--plot", type=pathlib.Path, help="write the plot to this SVG file")
    options = parser.parse_args()
    if options.program:
        nodes.PROGRAM = options.program.resolve()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)

    results = []
    with inference_server() as server_port:
        for way in options.way or WAYS:
            with running_sites(server_port) as sites, cpu_quota(sites.serving_pid, options.share) as method:
                print(f"{way}: {options.share:g} of a core, by {method}", file=sys.stderr)
                results.append(measure(way, sites, options.seconds, options.rounds))
    print(table(results))
    if options.plot:
        options.plot.write_text(plot(results))


if __name__ == "__main__":
    main()
