"""Round trips to the first token between sites that are 100 ms apart, and what a vanished site costs."""

import argparse
import base64
import concurrent.futures
import contextlib
import http.client
import json
import os
import pathlib
import select
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator

from testkit.clients.local_proxy import connected
from testkit.clients.user import User
from testkit.processes import wait_for
from testkit.rigs.distant_sites import API, ROUND_TRIP, SECONDS, SERVER, DistantSites, chat, text
from testkit.rigs.nodes import TOKENS

PAUSE_SECONDS, QUIET_SECONDS, BURST, BATCH_LINES = 2, 70, 100, 2000


class Way:
    """A client with one connection."""

    def __init__(self, address: str, model: str, token: str = TOKENS["user"]):
        self.address, self.model, self.token = address, model, token
        self.connection = http.client.HTTPConnection(address, timeout=SECONDS)

    def opened(self) -> "Way":
        """Another client, whose connection is open."""
        way = Way(self.address, self.model, self.token)
        way.connection.connect()
        return way

    def send(self, body: dict) -> None:
        data = json.dumps({**body, "model": self.model}).encode()
        self.sent_at = time.perf_counter()
        # The label keeps `connect` at the far node, although another is as near.
        self.connection.request("POST", "/v1/chat/completions", data, {
            "Authorization": f"Bearer {self.token}", "Content-Type": "application/json", "Mesh-Data-Class": "public"})

    def finish(self) -> None:
        response = self.connection.getresponse()
        answer = response.read()
        assert response.status == 200 and b"Hello" in answer, answer

    def seconds(self, body: dict) -> float:
        """The server sends its whole answer at once."""
        self.send(body)
        self.finish()
        return time.perf_counter() - self.sent_at


def conversation(size: int) -> Iterator[dict]:
    """Each turn has 3 KB of new text at its end, and a changed counter near its beginning."""
    turns = [text(size - 3000)]
    while True:
        turns.append(text(3000))
        yield chat("", f"Turn {len(turns)}.", *turns)


def pictures() -> Iterator[dict]:
    while True:
        url = f"data:image/png;base64,{base64.b64encode(os.urandom(1_500_000)).decode()}"
        content = [{"type": "image_url", "image_url": {"url": url}}]
        yield {**chat(""), "messages": [{"role": "user", "content": content}]}


def report(label: str, results: dict[str, list[float]], unit: float = ROUND_TRIP) -> None:
    cells = [f"{name} {statistics.median(times) / unit:.2f} "
             f"({statistics.quantiles(times, n=20, method='inclusive')[18] / unit:.2f})"
             for name, times in results.items()]
    print(f"{label:<34}", *(f"{cell:<24}" for cell in cells), flush=True)


def measure(label: str, ways: dict[str, Way], bodies: Callable[[], Iterator[dict]], repeats: int) -> None:
    """The ways take turns. The first request of each is not counted."""
    sources = {name: bodies() for name in ways}
    results: dict[str, list[float]] = {name: [] for name in ways}
    for _ in range(repeats + 1):
        for name, way in ways.items():
            results[name].append(way.seconds(next(sources[name])))
        time.sleep(PAUSE_SECONDS)
    report(label, {name: times[1:] for name, times in results.items()})


def burst(sites: DistantSites, way: Way) -> list[float]:
    """The time to each stream's first byte. No stream ends before all have begun."""
    servers = sites.far.server, sites.secluded.server
    with concurrent.futures.ThreadPoolExecutor(BURST) as threads:
        clients = list(threads.map(lambda _: way.opened(), range(BURST)))
    for server in servers:
        server.release.clear()
    waiting, times = {}, []

    def collect(seconds: float) -> None:
        for ready in select.select(list(waiting), [], [], seconds)[0]:
            times.append(time.perf_counter() - waiting.pop(ready).sent_at)

    for client in clients:
        client.send(chat("", user="hold"))
        waiting[client.connection.sock] = client
        collect(0)
    while waiting:
        collect(SECONDS)
    for server in servers:
        server.release.set()
    for client in clients:
        client.finish()
        client.connection.close()
    return times


def batch(sites: DistantSites) -> None:
    lines = "".join(json.dumps({"custom_id": str(number), "method": "POST", "url": "/v1/chat/completions",
                                "body": chat("m", text(1000), stream=False)}) + "\n" for number in range(BATCH_LINES))
    client = sites.entry.client
    file = client.post("/v1/files", data={"purpose": "batch"}, files={"file": lines.encode()}).json()["id"]
    began = time.perf_counter()
    created = client.post("/v1/batches", json={
        "input_file_id": file, "endpoint": "/v1/chat/completions", "completion_window": "24h"}).json()["id"]
    done = wait_for("the batch", lambda: (one := client.get(f"/v1/batches/{created}").json())["status"] == "completed"
                    and one, 10 * SECONDS)
    assert done["request_counts"]["completed"] == BATCH_LINES, done
    print(f"A batch over 128 slots: {BATCH_LINES / (time.perf_counter() - began):.0f} lines a second")


def vanish(sites: DistantSites, repeats: int) -> None:
    results: dict[str, list[float]] = {"streamed": [], "not streamed": [], "running": []}
    for _ in range(repeats):
        sites.await_health()
        sites.far.server.release.clear()
        running = Way(f"127.0.0.1:{API}", "m")
        running.send(chat("", user="hold"))
        response = running.connection.getresponse()
        with sites.network.without(sites.far.host), concurrent.futures.ThreadPoolExecutor() as threads:
            began = time.perf_counter()
            new = [threads.submit(Way(f"127.0.0.1:{API}", "twin").seconds, chat("", stream=stream))
                   for stream in (True, False)]
            assert b"upstream_lost" in response.read()
            results["running"].append(time.perf_counter() - began)
            results["streamed"].append(new[0].result())
            results["not streamed"].append(new[1].result())
    report("The site vanishes, in seconds", results, unit=1)


@contextlib.contextmanager
def through_connect(sites: DistantSites) -> Iterator[Way]:
    user = User(sites.folder)
    user.environment |= {"MESHNODE_TOKEN": TOKENS["user"], "MESHNODE_CA": str(sites.web.file)}
    with connected(user, "--node", sites.far.api) as local:
        yield Way(local.url.partition("//")[2], "m", local.key)


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench wan", description=__doc__)
    parser.add_argument("--repeats", type=int, default=20)
    parser.add_argument("--only", choices=["turns", "burst", "batch", "vanish"])
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, DistantSites(pathlib.Path(folder)) as sites:
        ways = {"mesh": Way(f"127.0.0.1:{API}", "m"), "direct": Way(f"{sites.far.host.address}:{SERVER}", "m"),
                "carrier": Way(f"127.0.0.1:{API}", "carried")}
        print("Round trips of 100 ms: median (p95)")
        if options.only in (None, "turns"):
            with through_connect(sites) as connect:
                all_ways = {**ways, "connect": connect}
                measure("A short question", all_ways, lambda: iter(lambda: chat(""), None), options.repeats)
                measure("Next turn, 50 KB", all_ways, lambda: conversation(50_000), options.repeats)
                measure("Next turn, 400 KB", all_ways, lambda: conversation(400_000), options.repeats)
                with sites.network.losing(0.01):
                    measure("Next turn, 200 KB, 1 % loss", all_ways, lambda: conversation(200_000), options.repeats)
                measure("A new picture of 2 MB", all_ways, pictures, options.repeats)
        if options.only in (None, "burst"):
            time.sleep(QUIET_SECONDS)
            report(f"{BURST} streams at once", {name: burst(sites, way) for name, way in ways.items()})
        if options.only in (None, "batch"):
            batch(sites)
        if options.only in (None, "vanish"):
            vanish(sites, max(options.repeats // 4, 2))


if __name__ == "__main__":
    main()
