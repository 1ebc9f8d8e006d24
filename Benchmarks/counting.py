"""Counts what two nodes do under valgrind while their clock stands still. Used by budgets.py and growth.py."""

import collections
import contextlib
import dataclasses
import functools
import json
import mmap
import os
import pathlib
import queue
import re
import socket
import subprocess
import threading
import time
from collections.abc import Iterator

from agent_turn import PATHS
from callgrind import ALLOCATORS, Profile, read_profile
from proxy import MANY_KEYS, free_port, get, running, wait_for
from ways import ANSWER, REQUEST

HERE = pathlib.Path(__file__).resolve().parent
TOKEN = "bench-token-of-a-user"
# Models at the node that clients ask, and at the other one.
NEAR, FAR = "near", "far"
START_SECONDS, ANSWER_SECONDS = 600, 300
CLOCK_LIBRARY = "stopped_clock.so"

START_STEP_MILLISECONDS = 200
WARM_UP_ROUNDS, REQUESTS = 2, 20
# Steps of the clock after a round's requests. In the first, the journal hands them to the writers. These gather them
# for up to 200 ms and write them together; in the last step they see that nothing is left.
WRITE_STEPS_MILLISECONDS = 20, 210, 60
# The step before a round. All frequent timers expire in it and start anew, so none is due in the round's own steps.
PAUSE_MILLISECONDS = 2000
# Looks at sleeping threads in a row, after which nothing is on its way between them.
QUIET_LOOKS, LOOK_SECONDS = 10, 0.005

# Whether a thread has to wait for another one depends on which of them runs first.
WAITING = re.compile(r"futex|^__lll_lock|^pthread_(cond|mutex)|^sem_|^clock_gettime$")
# What counts of threads in the background. Most of their other calls are those of a pool that looks for work, and how
# many pages a database writes (pwrite) depends on random ids.
WRITING = re.compile(r"^(write|send|fsync|fdatasync|rename|unlink)")
# Functions through which others allocate: the allocation counts for their caller. `$ss` and `$sS` begin the names of
# Swift's standard library.
WRAPPERS = re.compile(r"^(\$s[sS]|swift_(slowAlloc|allocObject|allocBox)|swift::swift_slowAlloc|_swift_allocObject_|"
                      r"operator new|CRYPTO_[mz]alloc$|sqlite3Malloc|sqlite3MemMalloc)")
# Valgrind shows programs the same processor on each host with AVX2, but for a few features (RDRAND, F16C, RDSEED) that
# are left out here.
OPENSSL_PROCESSOR = "0x1ffaf3ffffebffff:0x27aa"
# Sizes from which glibc copies and fills memory in another way. It would take them from the processor's caches.
GLIBC_TUNABLES = ":".join(f"glibc.cpu.x86_{name}_threshold={value:#x}" for name, value in {
    "non_temporal": 0xc0000, "rep_movsb": 0x1000, "rep_stosb": 0x800}.items())

Work = dict[str, dict[str, float]]
"""By measure (`instructions`, `systemCalls`, `allocations`) and function."""


def allocations_by_function(calls: collections.Counter[tuple[str, str]]) -> dict[str, float]:
    counts: dict[str, float] = collections.defaultdict(float)
    for (caller, called), count in calls.items():
        if called in ALLOCATORS and caller not in ALLOCATORS:
            counts[caller] += count
    # A wrapper's allocations go to its callers, by how often each called it.
    for _ in range(10):
        for wrapper in [name for name in counts if WRAPPERS.search(name)]:
            callers = {caller: count for (caller, called), count in calls.items() if called == wrapper != caller}
            if total := sum(callers.values()):
                allocated = counts.pop(wrapper)
                for caller, count in callers.items():
                    counts[caller] += allocated * count / total
    return counts


def work_of(profile: Profile) -> Work:
    system_calls: dict[str, float] = {
        name: count for name, count in profile.system_calls.items() if count and not WAITING.search(name)}
    # The clock's library waits anew after each step. What counts is how often the program waits.
    system_calls["epoll_wait"] = sum(
        count for (caller, called), count in profile.calls.items() if called == "epoll_wait" != caller)
    return {"instructions": dict(profile.instructions), "systemCalls": system_calls,
            "allocations": allocations_by_function(profile.calls)}


class Clock:
    """The clock of the nodes, as stopped_clock.c reads it: it stands still between steps."""

    def __init__(self, folder: pathlib.Path, nodes: int):
        path = folder / "clock"
        path.write_bytes(bytes(8))
        with path.open("r+b") as file:
            self.page = memoryview(mmap.mmap(file.fileno(), 8)).cast("q")
        self.page[0] = time.monotonic_ns()
        self.pipes = []
        self.environments = []
        """Of each node."""
        for number in range(nodes):
            pipe = folder / f"clock-pipe-{number}"
            os.mkfifo(pipe)
            self.pipes.append(os.open(pipe, os.O_RDWR))
            self.environments.append({"STOPPED_CLOCK_FILE": str(path), "STOPPED_CLOCK_PIPE": str(pipe)})

    def step(self, milliseconds: int) -> None:
        self.page[0] += milliseconds * 1_000_000
        for pipe in self.pipes:
            os.write(pipe, b"\0")


def read_message(connection: socket.socket) -> tuple[bytes, bytes] | None:
    """The head and body of one HTTP message with a Content-Length; None at the end of the connection."""
    data = b""
    length = None
    while length is None or len(data) < length:
        piece = connection.recv(65536)
        if not piece:
            return None
        data += piece
        if length is None and b"\r\n\r\n" in data:
            found = re.search(rb"\r\ncontent-length: *(\d+)", data, re.IGNORECASE)
            length = data.index(b"\r\n\r\n") + 4 + (int(found[1]) if found else 0)
    head, _, body = data.partition(b"\r\n\r\n")
    return head, body


class InferenceServer:
    """Answers at once, and streams each token when it is told to."""

    def __init__(self) -> None:
        self.events: queue.Queue[bytes | None] = queue.Queue()
        """What it streams; None ends the stream."""
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}/v1"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            connection, _ = self.listener.accept()
            threading.Thread(target=self.serve, args=(connection,), daemon=True).start()

    def serve(self, connection: socket.socket) -> None:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        models = {"object": "list", "data": [
            {"id": name, "object": "model", "created": 1, "owned_by": "bench", "max_model_len": 1000000}
            for name in (NEAR, FAR)]}
        with connection, contextlib.suppress(OSError):
            while message := read_message(connection):
                head, body = message
                if not head.startswith(b"POST"):
                    self.answer(connection, models if b"/v1/models " in head else {})
                else:
                    self.generate(connection, head.split()[1].decode(), json.loads(body))

    def generate(self, connection: socket.socket, path: str, request: dict) -> None:
        if path != PATHS["chat"]:
            self.answer(connection, {"detail": "Not Found"}, b"404 Not Found")
        elif request.get("stream"):
            self.stream(connection)
        else:
            self.answer(connection, ANSWER)

    def answer(self, connection: socket.socket, value: dict, status: bytes = b"200 OK") -> None:
        body = json.dumps(value).encode()
        connection.sendall(b"HTTP/1.1 %s\r\nContent-Type: application/json\r\n"
                           b"Content-Length: %d\r\n\r\n%s" % (status, len(body), body))

    def stream(self, connection: socket.socket) -> None:
        connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n")
        while event := self.events.get():
            connection.sendall(b"%x\r\n%s\r\n" % (len(event), event))
        connection.sendall(b"0\r\n\r\n")


class Client:
    """One kept connection to a node, with one request at a time."""

    def __init__(self, address: str):
        self.token = TOKEN
        host, _, port = address.rpartition("//")[2].partition(":")
        self.connection = socket.create_connection((host, int(port)), ANSWER_SECONDS)
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def post(self, path: str, request: dict) -> None:
        body = json.dumps(request).encode()
        self.connection.sendall(
            b"POST %s HTTP/1.1\r\nHost: node\r\nContent-Type: application/json\r\n"
            b"Authorization: Bearer %s\r\nContent-Length: %d\r\n\r\n%s"
            % (path.encode(), self.token.encode(), len(body), body))

    def ask(self, model: str) -> None:
        self.post(PATHS["chat"], {**REQUEST, "model": model, "stream": False})
        self.expect_answer(model)

    def check_health(self) -> None:
        self.connection.sendall(b"GET /health HTTP/1.1\r\nHost: node\r\n\r\n")
        self.expect_answer("health")

    def expect_answer(self, what: str) -> None:
        message = read_message(self.connection)
        if message is None or b" 200 " not in message[0].partition(b"\r\n")[0]:
            raise ValueError(f"{what}: {message}")

    def receive(self, text: bytes) -> None:
        received = b""
        while text not in received:
            piece = self.connection.recv(65536)
            if not piece:
                raise ValueError(f"the stream ended before {text!r}")
            received += piece


class Node:
    """A node under valgrind, with one event loop."""

    def __init__(self, program: pathlib.Path, configuration: pathlib.Path, environment: dict[str, str],
                 log: pathlib.Path):
        self.profiles = configuration.with_name("profile")
        self.dumps = 0
        self.loop = 0
        """The number of the event loop's thread; 0 until it is known."""
        with log.open("ab") as output:
            self.process = subprocess.Popen([
                "valgrind", "--tool=callgrind", f"--callgrind-out-file={self.profiles}", "--separate-threads=yes",
                "--collect-systime=yes", "--dump-line=no", "--instr-atstart=no", "--fair-sched=yes",
                program, "serve", "--config", configuration,
            ], stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment)

    def control(self, *command: str) -> None:
        """Gives callgrind a command (valgrind's manual, "Monitor commands")."""
        subprocess.run(["vgdb", f"--pid={self.process.pid}", *command], check=True, capture_output=True)

    def is_idle(self) -> bool:
        for thread in pathlib.Path(f"/proc/{self.process.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                if (thread / "stat").read_text().rpartition(")")[2].split()[0] != "S":
                    return False
        return True

    def profile(self) -> dict[int, Work]:
        """The work of each thread since the last call."""
        self.control("dump")
        self.dumps += 1
        files = self.profiles.parent.glob(f"{self.profiles.name}.{self.dumps}-*")
        return {int(file.name.rpartition("-")[2]): work_of(read_profile(file, CLOCK_LIBRARY)) for file in files}


@dataclasses.dataclass
class Result:
    """Work for one request or token: that of the second cheapest round, in all and by function.

    First uses and rare timers only add to some rounds, so the lower ones are those without them."""

    counts: dict[str, float]
    functions: dict[str, dict[str, float]]


class Rounds:
    """The work of some threads in each round."""

    def __init__(self) -> None:
        self.works: list[list[Work]] = []

    def result(self, units: int) -> Result:
        """:param units: requests or tokens in a round"""
        result = Result({}, {})
        for measure in ("instructions", "systemCalls", "allocations"):
            totals = [sum(sum(work[measure].values()) for work in works) for works in self.works]
            result.counts[measure] = sorted(totals)[1] / units
            functions: dict[str, float] = collections.defaultdict(float)
            for work in self.works[totals.index(sorted(totals)[1])]:
                for name, count in work[measure].items():
                    functions[name] += count / units
            result.functions[measure] = functions
        return result


class Mesh:
    """Two sites with a node each: the one that clients ask serves NEAR, the other one serves FAR."""

    def __init__(self, program: pathlib.Path, folder: pathlib.Path, server: InferenceServer, has_choice: bool = False,
                 **settings: object):
        """:param has_choice: NEAR has a pool of two servers, and runs at the other site too
        :param settings: more fields of the topology"""
        self.server = server
        self.log = folder / "log"
        ready, topology = folder / "ready.json", folder / "topology.json5"
        backend = {"kind": "openai", "url": self.server.url, "slots": 1024}
        backends = {"alpha": {NEAR: backend}, "beta": {FAR: backend}}
        if has_choice:
            backends["alpha"][NEAR] = {"kind": "openai", "urls": [server.url, InferenceServer().url], "slots": 1024}
            backends["beta"][NEAR] = backend
        topology.write_text(json.dumps({
            "federation": "bench", **settings,
            # Which requests are sampled differs from run to run. The ring is small so that the warm-up fills it.
            "receipts": {"sampledShare": 0, "recentCount": 16},
            "tokens": {"user": TOKEN, "viewer": f"{TOKEN}-viewer", "operator": f"{TOKEN}-operator"},
            "sites": [{
                "site": site, "nodes": [{"node": "n1", "apiPort": free_port(), "meshPort": free_port()}],
                "models": [{"id": model, "capabilities": ["chat", "tools", "images"], "backend": backend}
                           for model, backend in models.items()],
            } for site, models in backends.items()]}))
        # `up` makes certificates and configurations, with which the nodes are then run under valgrind.
        up = [program, "up", topology, "--state", folder / "state", "--ready-file", ready]
        with running(up, 0, self.log) as process:
            wait_for("the federation", lambda: ready.exists() or process.poll() is not None, START_SECONDS)
            if not ready.exists():
                raise SystemExit(f"budgets: meshnode up ended:\n{self.log.read_text()[-2000:]}")
            entries = json.loads(ready.read_text())["nodes"]
            configurations = [self.with_one_loop(entry["pid"]) for entry in entries]
        self.url = entries[0]["api"]

        library = folder / CLOCK_LIBRARY
        subprocess.run(
            ["cc", "-O2", "-shared", "-fPIC", "-o", library, HERE / "stopped_clock.c", "-ldl", "-pthread"], check=True)
        self.clock = Clock(folder, len(configurations))
        environment = {
            **{name: os.environ[name] for name in ("PATH", "LD_LIBRARY_PATH") if name in os.environ},
            "HOME": str(folder), "LD_PRELOAD": str(library),
            "SWIFT_DETERMINISTIC_HASHING": "1", "OPENSSL_ia32cap": OPENSSL_PROCESSOR, "GLIBC_TUNABLES": GLIBC_TUNABLES}
        self.nodes = [
            Node(program, configuration, {**environment, **of_clock}, self.log)
            for configuration, of_clock in zip(configurations, self.clock.environments)]

    @staticmethod
    def with_one_loop(pid: int) -> pathlib.Path:
        """A copy of a running node's configuration, with one event loop and room for many keys."""
        arguments = pathlib.Path(f"/proc/{pid}/cmdline").read_bytes().decode().split("\0")
        original = pathlib.Path(arguments[arguments.index("--config") + 1])
        text, changes = re.subn(r'(["\']?\bloops["\']?\s*:\s*)\d+', rf"\g<1>1, {MANY_KEYS}", original.read_text())
        if changes != 1:
            raise SystemExit(f"budgets: {original} does not set loops")
        configuration = original.with_name("one-loop.json5")
        configuration.write_text(text)
        return configuration

    def start(self) -> None:
        """Waits until both models answer, then asks until caches and tables have their size."""
        def offers_both() -> bool:
            if any(node.process.poll() is not None for node in self.nodes):
                raise SystemExit(f"budgets: a node ended:\n{self.log.read_text()[-2000:]}")
            offered = json.loads(get(f"{self.url}/v1/models", TOKEN))["data"]
            return {NEAR, FAR} <= {model["id"] for model in offered}

        with self.moving_clock():
            wait_for("both models are offered", offers_both, START_SECONDS)
            for model in (NEAR, FAR):
                wait_for(f"an answer of {model}", functools.partial(self.answers, model), ANSWER_SECONDS)
        self.client = Client(self.url)
        for node in self.nodes:
            node.control("instrumentation", "on")
        for _ in range(WARM_UP_ROUNDS):
            for model in (NEAR, FAR):
                self.ask(model)
                self.let_write()

    def stop(self) -> None:
        for node in self.nodes:
            node.process.kill()
            node.process.wait()

    def answers(self, model: str) -> bool:
        Client(self.url).ask(model)
        return True

    @contextlib.contextmanager
    def moving_clock(self) -> Iterator[None]:
        """Steps the clock on whenever the nodes are idle: however slow they are, nothing takes too long for them."""
        is_over = threading.Event()

        def move() -> None:
            while not is_over.is_set():
                self.wait_until_idle()
                self.clock.step(START_STEP_MILLISECONDS)

        thread = threading.Thread(target=move, daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
        thread.join()

    def wait_until_idle(self) -> None:
        """Waits until all threads sleep, each time that they are looked at."""
        limit = time.monotonic() + ANSWER_SECONDS
        looks = 0
        while looks < QUIET_LOOKS:
            looks = looks + 1 if all(node.is_idle() for node in self.nodes) else 0
            if time.monotonic() > limit:
                raise SystemExit("budgets: the nodes do not come to rest while their clock stands still")
            time.sleep(LOOK_SECONDS)

    def profile(self, count: int) -> list[dict[int, Work]]:
        """The work of the threads of the first nodes since their last profile."""
        self.wait_until_idle()
        return [node.profile() for node in self.nodes[:count]]

    def begin_round(self, count: int) -> None:
        """Lets the nodes do their periodic work, and drops it from the profiles of the first nodes."""
        self.clock.step(PAUSE_MILLISECONDS)
        self.wait_until_idle()
        # The first response in a second renders the Date header.
        self.client.check_health()
        self.profile(count)

    def ask(self, model: str) -> None:
        for _ in range(REQUESTS):
            self.client.ask(model)

    def let_write(self) -> None:
        """Lets the threads write that gather what they write."""
        for milliseconds in WRITE_STEPS_MILLISECONDS:
            self.wait_until_idle()
            self.clock.step(milliseconds)
        self.wait_until_idle()
