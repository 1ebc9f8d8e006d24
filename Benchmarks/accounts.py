"""What accounts lose when nodes are killed at full load: rows of a node's own books, and what the books of two sites differ by after it."""

import argparse
import dataclasses
import http.client
import json
import pathlib
import random
import sqlite3
import sys
import tempfile
import threading
import time
import urllib.parse

import httpx
from survival import Serving

from testkit.processes import wait_for
from testkit.rigs.harness import Mesh

ENTRY, SERVER = "alpha", "beta"
BACK_SECONDS, BOOKS_SECONDS, ANSWER_SECONDS = 30, 60, 10
NUMBERS = ("requests", "failures", "inputTokens", "outputTokens", "cachedTokens")
TOPOLOGY = {
    "federation": "accounts", "timing": {"health": {"intervalSeconds": 0.5}},
    "accounts": {"reconcileSeconds": 0.5, "disputeSeconds": 30},
    "sites": [{"site": site, "models": [{"id": model, "backend": {
        "kind": "simulated", "timeToFirstTokenSeconds": 0.001, "tokensPerSecond": 10000, "slots": 256}}]}
        for site, model in ((ENTRY, "near"), (SERVER, "far"))]}


@dataclasses.dataclass
class Load:
    """Clients that each send at a steady pace, over a kept connection, until they are told to end."""
    mesh: Mesh
    model: str
    rate: float
    clients: int
    most: int = sys.maxsize
    # Request id to the moment when the last byte was here.
    answered: dict[str, float] = dataclasses.field(default_factory=dict)
    is_ending: bool = False
    threads: list[threading.Thread] = dataclasses.field(default_factory=list)

    def __enter__(self) -> "Load":
        self.threads = [threading.Thread(target=self.ask, daemon=True) for _ in range(self.clients)]
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_ending = True
        for thread in self.threads:
            thread.join(BACK_SECONDS)

    @property
    def is_over(self) -> bool:
        return self.is_ending or len(self.answered) >= self.most

    def ask(self) -> None:
        address = urllib.parse.urlsplit(self.mesh.node(ENTRY).api).netloc
        body = json.dumps({"model": self.model, "max_tokens": 1, "messages": [{"role": "user", "content": "Hello."}]})
        fields = {"Authorization": f"Bearer {self.mesh.tokens['user']}", "Content-Type": "application/json"}
        connection = http.client.HTTPConnection(address, timeout=ANSWER_SECONDS)
        due = time.monotonic()
        while not self.is_over:
            try:
                connection.request("POST", "/v1/chat/completions", body, fields)
                answer = connection.getresponse()
                answer.read()
                if answer.status == 200:
                    self.answered[answer.headers["X-Request-Id"]] = time.monotonic()
            except (OSError, http.client.HTTPException):
                connection.close()
            due = max(due + self.clients / self.rate, time.monotonic() - 0.1)
            time.sleep(max(0, due - time.monotonic()))
        connection.close()


def say(text: str) -> None:
    print(f"accounts: {text}", file=sys.stderr, flush=True)


def books(mesh: Mesh, site: str) -> sqlite3.Connection:
    return sqlite3.connect(pathlib.Path(mesh.node(site).state) / "usage.db", timeout=10)


def answers(mesh: Mesh, site: str) -> bool:
    try:
        return mesh.get("/readyz", node=mesh.node(site)).status_code == 200
    except httpx.HTTPError:
        return False


def milliseconds(request_id: str) -> int:
    return int(request_id[4:16], 16)


def packed(request_id: str) -> bytes:
    """A request's ID as it stands in a group of accounts: two little-endian words."""
    number = bytes.fromhex(request_id.removeprefix("req_"))
    return number[:8][::-1] + number[8:][::-1]


def kill_and_count(mesh: Mesh, node: Serving, options: argparse.Namespace, chance: random.Random) -> dict:
    """One kill at full load: which answers that a client had whole are not in the node's books."""
    with Load(mesh, "near", options.rate, options.clients) as load:
        wait_for("requests are answered", lambda: len(load.answered) > options.rate / 2, BACK_SECONDS)
        time.sleep(chance.uniform(0.5, 1.5))
        began = min(load.answered.values())
        killed = time.monotonic()
        node.kill()
    with books(mesh, ENTRY) as database:
        rows = {name for name, in database.execute("SELECT requestId FROM accounts")}
        groups = b"".join(group for group, in database.execute(
            "SELECT accounts FROM accountGroups WHERE until >= ?", [min(map(milliseconds, load.answered)) - 1000]))
        is_whole = database.execute("PRAGMA integrity_check").fetchone() == ("ok",)
    lost = [killed - at for name, at in load.answered.items() if name not in rows and packed(name) not in groups]
    node.start()
    wait_for("the node is back", lambda: answers(mesh, ENTRY), BACK_SECONDS)
    return {"answered": len(load.answered), "rate": len(load.answered) / (killed - began), "lost": len(lost),
            "oldest": max(lost, default=0.0), "isWhole": is_whole}


def between(mesh: Mesh) -> list[dict]:
    """What the one asked of the other, by the books of each."""
    found = []
    for site, scope, other in ((ENTRY, "entered", SERVER), (SERVER, "served", ENTRY)):
        rows = mesh.get(f"/mesh/usage?by=site,peer&scope={scope}", node=mesh.node(site)).json()["rows"]
        rows = [row for row in rows if (row["peer"] or "").startswith(f"{other}/")]
        found.append({name: sum(row[name] for row in rows) for name in NUMBERS})
    return found


def open_rows(mesh: Mesh) -> int:
    total = 0
    for site in (ENTRY, SERVER):
        with books(mesh, site) as database:
            total += database.execute(
                "SELECT count(*) + (SELECT ifnull(sum(open), 0) FROM accountGroups) FROM accounts WHERE state = 0").fetchone()[0]
    return total


def compare(mesh: Mesh, nodes: dict[str, Serving], options: argparse.Namespace) -> dict:
    """Forwarded requests, with either node killed in turn, until so many were answered."""
    kills = 0
    with Load(mesh, "far", options.rate, options.clients, most=options.forwarded) as load:
        while not load.is_over:
            site = (ENTRY, SERVER)[kills % 2]
            goal = len(load.answered) + options.forwarded / options.kills_between
            wait_for("requests are answered", lambda goal=goal: load.is_over or len(load.answered) >= goal, BACK_SECONDS * 4)
            if load.is_over:
                break
            nodes[site].kill()
            kills += 1
            nodes[site].start()
            say(f"{site} killed after {len(load.answered)} answers")
    wait_for("both are back", lambda: answers(mesh, ENTRY) and answers(mesh, SERVER), BACK_SECONDS)
    wait_for("both books are compared", lambda: open_rows(mesh) == 0, BOOKS_SECONDS)
    entered, served = between(mesh)
    disputes = sum(len(mesh.get("/mesh/usage/disputes", node=mesh.node(site)).json()["disputes"]) for site in nodes)
    return {"answered": len(load.answered), "kills": kills, "entered": entered, "served": served, "disputes": disputes,
            "difference": {name: entered[name] - served[name] for name in NUMBERS}}


def main() -> None:
    arguments = argparse.ArgumentParser(prog="scripts/bench accounts", description=__doc__)
    arguments.add_argument("--kills", type=int, default=20, help="of one node at full load (default: 20)")
    arguments.add_argument("--rate", type=float, default=500, help="requests a second (default: 500)")
    arguments.add_argument("--clients", type=int, default=16, help="connections (default: 16)")
    arguments.add_argument("--forwarded", type=int, default=10_000, help="requests between two sites (default: 10000)")
    arguments.add_argument("--kills-between", type=int, default=10, help="of either node meanwhile (default: 10)")
    arguments.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    arguments.add_argument("--json", action="store_true", help="print JSON")
    options = arguments.parse_args()
    say(f"seed {options.seed}")
    chance = random.Random(options.seed)
    with tempfile.TemporaryDirectory(prefix="meshnode-bench-") as temporary:
        folder = pathlib.Path(temporary)
        file = folder / "accounts.json5"
        file.write_text(json.dumps(TOPOLOGY))
        with Mesh(file, folder) as mesh:
            nodes = {site: Serving(mesh.node(site)) for site in (ENTRY, SERVER)}
            try:
                rounds = []
                for number in range(options.kills):
                    rounds.append(kill_and_count(mesh, nodes[ENTRY], options, chance))
                    say("kill {}: {answered} answered at {rate:.0f}/s, {lost} not written, the oldest {:.1f} ms old".format(
                        number + 1, rounds[-1]["oldest"] * 1000, **rounds[-1]))
                shared = compare(mesh, nodes, options)
            finally:
                for node in nodes.values():
                    node.close()
    result = {
        "seed": options.seed, "kills": len(rounds), "answered": sum(one["answered"] for one in rounds),
        "lost": sum(one["lost"] for one in rounds), "oldestLostMilliseconds": round(max(one["oldest"] for one in rounds) * 1000, 1),
        "damaged": sum(not one["isWhole"] for one in rounds), "between": shared}
    if options.json:
        print(json.dumps(result))
    else:
        print("{kills} kills: {answered} answers, {lost} not written; the oldest of them was {oldestLostMilliseconds} ms old; "
              "{damaged} files damaged".format(**result))
        print("between two sites: {answered} answers, {kills} kills, {disputes} disputes".format(**shared))
        for name in NUMBERS:
            print(f"  {name:14}{shared['entered'][name]:>10} asked for, {shared['served'][name]:>10} served")
    sys.exit(1 if result["damaged"] or any(shared["difference"].values()) else 0)


if __name__ == "__main__":
    main()
