"""Runs three sites under mixed load and faults, and fails if anything keeps growing. Start it by Benchmarks/soak."""

import argparse
import collections
import contextlib
import itertools
import os
import pathlib
import random
import signal
import socket
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import threading
import time

import httpx
from joining import inference
from processes import private_bytes
from sites import DAY, Site

ROUND_SECONDS = 30
DISK_MB = 128
# Retention so small that it is reached within minutes. With fewer accounts, rows would be summed before the sites
# have compared them.
LIMITS = {"receipts": {"recentCount": 64, "keptCount": 20, "recordCount": 100},
          "accounts": {"requestCount": 1000, "totalDays": 4}}
# A node keeps this many signed usage statements, of about this size. No setting lowers the number.
STATEMENT_COUNT = 100_000
STATEMENT_BYTES = 550
# By how much the last quarter of a run may exceed the second one.
SLACK = {"memory MB": 4, "descriptors": 12, "threads": 4, "databases MB": 0.5, "statements": 1, "log B/request": 200}
# SQLite reuses a write-ahead log once it has 1000 pages.
WAL_MB = 6
# Sites refuse each other's users while their clocks differ by more than 30 s.
WRONG_CLOCK = "refused for a wrong clock"


class NameServer:
    """Knows every name as 127.0.0.1, unless it is silent. It is this mount namespace's name server."""

    def __init__(self, folder: pathlib.Path):
        self.is_silent = False
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind(("127.0.0.1", 53))
        (folder / "resolv.conf").write_text("nameserver 127.0.0.1\n")
        subprocess.run(["mount", "--bind", folder / "resolv.conf", "/etc/resolv.conf"], check=True)
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self) -> None:
        while True:
            query, asker = self.socket.recvfrom(512)
            count = int(query.endswith(b"\0\1\0\1"))
            record = b"\xc0\x0c\0\1\0\1\0\0\0\1\0\4\x7f\0\0\1" * count
            if not self.is_silent:
                self.socket.sendto(query[:2] + b"\x81\x80\0\1\0%c\0\0\0\0" % count + query[12:] + record, asker)


def fill_statements(site: Site) -> None:
    """Brings the table to its limit, and so SQLite's page cache too. The load would need days for that."""
    site.start().stop()
    with contextlib.closing(sqlite3.connect(site.folder / "state/usage.db")) as database:
        # A write-ahead log would hold a second copy. The node turns it on again.
        database.execute("PRAGMA journal_mode=DELETE")
        with database:
            database.executemany("INSERT INTO statements VALUES(NULL, 'earlier/n1', 0, 0, 0, 0, 0, ?)",
                                 itertools.repeat(["x" * STATEMENT_BYTES], STATEMENT_COUNT))


def read_number(path: pathlib.Path, query: str) -> int:
    with contextlib.closing(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True, timeout=60)) as database:
        return database.execute(query).fetchone()[0]


def used_bytes(path: pathlib.Path) -> int:
    """Size of the pages in use, whether they are in the file or still in its write-ahead log."""
    return read_number(path, "SELECT (page_count - freelist_count) * page_size "
                             "FROM pragma_page_count, pragma_freelist_count, pragma_page_size")


class Soak:
    """`home` and `member` run from beginning to end and are measured; `victim` is killed."""

    def __init__(self, folder: pathlib.Path, stack: contextlib.ExitStack):
        self.names = NameServer(folder)
        self.outcomes: collections.Counter[str] = collections.Counter()
        self.days = 0
        self.sites: list[Site] = []
        for name, model in [("home", "near"), ("member", "far"), ("victim", "far")]:
            (folder / name).mkdir()
            options = f"size={DISK_MB}m,mode=700"
            subprocess.run(["mount", "-t", "tmpfs", "-o", options, "disk", folder / name], check=True)
            stack.callback(subprocess.run, ["umount", "--lazy", folder / name])
            server = stack.enter_context(inference(folder / name, model)).replace("127.0.0.1", f"{name}.test")
            site = stack.enter_context(Site(folder, name, server, *self.sites[:1]))
            site.configure(loops=2, **LIMITS)
            if name != "victim":
                fill_statements(site)
            self.sites.append(site.start())
        self.await_mesh()

    def await_mesh(self) -> None:
        for site, model in itertools.product(self.sites, ["near", "far@member", "far@victim"]):
            site.await_model(model)

    def request(self, site: Site) -> str:
        body = {"model": random.choice(["near", "far"]), "max_tokens": 4,
                "messages": [{"role": "user", "content": os.urandom(random.choice([8, 2000])).hex()}]}
        kind = random.choice(["plain", "stream", "anthropic", "abandoned", "new connection", "unknown model"])
        body["stream"] = kind in ("stream", "abandoned")
        if kind == "unknown model":
            body["model"] = os.urandom(8).hex()
        path = "/v1/messages" if kind == "anthropic" else "/v1/chat/completions"
        headers = {"Connection": "close"} if kind == "new connection" else {}
        try:
            with site.client.stream("POST", path, json=body, headers=headers) as answer:
                if kind != "abandoned" and b"mesh_stream_interrupted" in answer.read():
                    return "interrupted"
                if answer.status_code == (404 if kind == "unknown model" else 200):
                    return "as expected"
                answer.read()
                is_skewed = "identity_expired" in answer.text or "identity_not_yet_valid" in answer.text
                return WRONG_CLOCK if is_skewed else f"{answer.status_code} {answer.text[:150]}"
        except httpx.TransportError as error:
            return type(error).__name__

    def load(self, site: Site, done: threading.Event) -> None:
        while not done.wait(0.05):
            self.outcomes[self.request(site)] += 1

    def faults(self, number: int) -> None:
        home, member, victim = self.sites
        victim.kill()
        time.sleep(2)
        victim.start()
        self.await_mesh()
        # For whole rounds: longer than names are cached.
        self.names.is_silent = number % 2 == 1
        filler = self.sites[number % 2].folder / "filler"
        with contextlib.suppress(OSError):
            filler.write_bytes(bytes(DISK_MB << 20))
        time.sleep(4)
        filler.unlink()
        member.clock.set(self.days * DAY + random.choice([-120, 120]))
        time.sleep(2)
        # Certificates last seven days and are renewed at half of that.
        self.days += 2 if number % 2 == 0 else 0
        for site in self.sites:
            site.clock.set(self.days * DAY)
        home.process.send_signal(signal.SIGHUP)

    def measure(self, site: Site) -> dict[str, float]:
        assert site.process.poll() is None, f"{site.name} has ended: {site.log.read_text()[-2000:]}"
        process, state = pathlib.Path(f"/proc/{site.process.pid}"), site.folder / "state"
        return {
            "memory MB": private_bytes(site.process.pid) / 1e6, "descriptors": len(os.listdir(process / "fd")),
            "threads": len(os.listdir(process / "task")),
            "databases MB": sum(used_bytes(path) for path in state.glob("*.db")) / 1e6,
            "statements": read_number(state / "usage.db", "SELECT count(*) FROM statements"),
            "largest WAL MB": max(path.stat().st_size for path in state.glob("*-wal")) / 1e6,
            "log MB": site.log.stat().st_size / 1e6, "log B/request": site.log.stat().st_size / self.outcomes.total()}


def growth(rows: list[dict[str, float]]) -> list[str]:
    quarter = max(len(rows) // 4, 1)
    found = ["a write-ahead log is not reused"] if rows[-1]["largest WAL MB"] > WAL_MB else []
    for name, slack in SLACK.items():
        early = max(row[name] for row in rows[quarter:len(rows) // 2 + 1])
        late = statistics.median(row[name] for row in rows[-quarter:])
        if late > early + slack:
            found.append(f"{name} grew from {round(early, 2)} to {round(late, 2)}")
    return found


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=int, default=60, metavar="N")
    minutes = parser.parse_args().minutes
    if not 2 <= minutes <= 600:
        parser.error(f"--minutes is {minutes}: give 2 to 600")
    rounds = minutes * 60 // ROUND_SECONDS
    if os.getppid() != 1:
        parser.error("it mounts file systems and needs namespaces of its own: run Benchmarks/soak")
    rows = collections.defaultdict(list)
    with contextlib.ExitStack() as stack:
        soak = Soak(pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory())), stack)
        done, began = threading.Event(), time.monotonic()
        stack.callback(done.set)
        for site in soak.sites[:2] * 3:
            threading.Thread(target=soak.load, args=(site, done), daemon=True).start()
        for number in range(1, rounds + 1):
            soak.faults(number)
            time.sleep(max(began + number * ROUND_SECONDS - time.monotonic(), 0))
            soak.names.is_silent = False
            for site in soak.sites[:2]:
                row = soak.measure(site)
                if not rows:
                    print(f"{'minute':>6} {'site':<7}", *(f"{name:>14}" for name in row))
                rows[site.name].append(row)
                if number % max(rounds // 12, 1) == 0:
                    cells = (f"{value:14.{2 if 'MB' in name else 0}f}" for name, value in row.items())
                    print(f"{number * ROUND_SECONDS / 60:6.1f} {site.name:<7}", *cells, flush=True)
        soak.await_mesh()
        outcomes = soak.outcomes.copy()
        renewals = soak.sites[1].log.read_text().count("certificate renewed by")
    print(f"{rounds} kills and full disks, {soak.days} days, {renewals} renewals of member; requests: {dict(outcomes)}")
    problems = [f"{site}: {problem}" for site, measured in rows.items() for problem in growth(measured)]
    if outcomes["as expected"] + outcomes[WRONG_CLOCK] < 0.98 * outcomes.total():
        problems.append("more than 2 % of the requests failed")
    if renewals < soak.days // 7:
        problems.append(f"member renewed its certificate {renewals} times in {soak.days} days; one lasts 7")
    print("\n".join(problems) or "Nothing grew beyond its margin.")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
