"""Runs an inference server in a job and attaches it to a MeshNode node. Needs Python 3.9 and its standard library.

It reads four lines of JSON from descriptor 3: its settings, the server's command, a shared job's GPU settings, and the
node's replicas, to which it attaches too. All connections go out to the nodes: to each one for reports, and spare ones
on which the node later sends HTTP requests. Their bytes are passed to the server unread. Without a token, it only tries
whether it would work. A shared job has a command for each model, and is run by share.py, which it reads from
descriptor 4 after the modules that it imports. So is workers.py, for a server on several hosts.

Its arguments are the log's path, `finished` or `aborted` for the site's setup, and that one's exit code. Further
arguments replace the configured server: a command, or `--port N` for a server that already runs on loopback.
"""

from __future__ import annotations

import contextlib
import errno
import http.client
import json
import os
import queue
import re
import resource
import secrets
import select
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import types
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import IO, Any

PROTOCOL = "meshnode-attach/1"
REPORT_SECONDS = 2.0
RETRY_SECONDS = 0.25
TIMEOUT_SECONDS = 10.0
#: Reports go to the replicas in turn. All that hang may take this long together, or another would miss its reports.
REPLICAS_TIMEOUT_SECONDS = 5.0
#: While another replica answers, one that hangs or refuses is left alone for this long.
REST_SECONDS = 5.0
MAX_NODES = 16
#: How long a job that ends waits for the connections that it is opening.
LAST_DIALS_SECONDS = 2.0
#: How many spare connections are kept, and how many are opened at once, outside a burst.
SPARE_CONNECTIONS = 16
DIALS = 4
#: Each spare connection is renewed with a handshake about once a minute, so a job without requests keeps only these.
IDLE_SPARE_CONNECTIONS = 4
#: A burst raises both by up to this much. The node keeps at most 64 spare connections.
MAX_SURGE = 44
#: The node closes a spare connection well before this age, unless the network has lost it.
SPARE_SECONDS = 120.0
LOG_TAIL_BYTES = 8192
#: Once its server has ended, a job reports a longer end of its log, and some errors from the part before.
LAST_TAIL_BYTES = 28 << 10
SEARCHED_LOG_BYTES = 4 << 20
MAX_EARLIER_ERRORS = 20
ERROR_LINE_BYTES = 300
#: A job that has never had a connection to a node gives up after this time. Only its exit code can tell the node.
UNREACHED_SECONDS = 75.0
UNREACHED_EXIT_CODE = 69
#: At this size the log file loses what was written since the server attached.
MAX_LOG_BYTES = 64 << 20
#: The node needs a listing to confirm a job, so reports may fail for this long before that is worth logging.
QUIET_START_SECONDS = 20.0
ATTACHED = "the server answers, and is attached"
#: X509_V_FLAG_PARTIAL_CHAIN, which Python names only from 3.10 on.
PARTIAL_CHAIN = 0x80000
#: The variables from which servers take their API key.
KEY_VARIABLES = ("MESHNODE_SERVER_KEY", "VLLM_API_KEY", "LLAMA_API_KEY")
#: The variables that make a container share the folder of its server's socket.
BIND_VARIABLES = {"apptainer": "APPTAINER_BIND", "singularity": "SINGULARITY_BIND"}
WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


@dataclass
class Contact:
    host: str
    port: int
    #: The host and port of an HTTP proxy.
    proxy_host: str | None
    proxy_port: int
    #: The URI that the node's certificate must name, and the certificate of its issuer.
    node: str
    issuer: str


@dataclass
class Settings(Contact):
    token: str
    orphan_seconds: float


@dataclass
class Answer:
    """What a node says to a report."""

    #: Why the job is to stop, if it is.
    stop: str | None
    #: The servers that a shared job is to run. Only the replica that owns the job orders them.
    orders: list[dict[str, Any]] | None
    replicas: list[Contact]


@dataclass
class Setup:
    """How the site's `setup` has ended."""

    is_aborted: bool
    exit_code: int

    @property
    def problem(self) -> str | None:
        return f"setup ended with exit code {self.exit_code}" if self.is_aborted or self.exit_code else None


class Refused(Exception):
    """The node will never accept this job."""


class Unreached(Refused):
    """The job has never had a connection to the node."""


class Log:
    """Writes to the job's log file and to standard output, and keeps the end for the node."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.lock = threading.Lock()
        self.tail = b""
        self.file: int | None = None
        #: How much of the file is never dropped. Readers rely on the line that says where prompts may begin.
        self.kept_bytes = 0
        with contextlib.suppress(OSError), open(path, "ab+") as file:
            self.kept_bytes = file.tell()
            file.seek(max(self.kept_bytes - LOG_TAIL_BYTES, 0))
            self.tail = file.read()
            self.file = os.dup(file.fileno())

    def write(self, data: bytes) -> None:
        with self.lock:
            self.tail = (self.tail + data)[-LOG_TAIL_BYTES:]
        # A full disk must not stop the server.
        with contextlib.suppress(OSError):
            os.write(1, data)
        if self.file is None:
            return
        with contextlib.suppress(OSError):
            if os.fstat(self.file).st_size > self.kept_bytes + MAX_LOG_BYTES:
                os.ftruncate(self.file, self.kept_bytes)
                os.write(self.file, b"meshnode: the log was too long, and lines are left out here\n")
            os.write(self.file, data)

    def say(self, text: str) -> None:
        self.write(f"meshnode: {text}\n".encode())

    def say_attached(self) -> None:
        self.say(ATTACHED)
        if self.file is not None:
            with contextlib.suppress(OSError):
                self.kept_bytes = os.fstat(self.file).st_size

    def recall_errors(self) -> None:
        """Widens the tail, because the cause of a failure may stand far before the log's end."""
        if self.file is None:
            return
        with contextlib.suppress(OSError), self.lock:
            start = max(os.fstat(self.file).st_size - SEARCHED_LOG_BYTES, 0)
            text = os.pread(self.file, SEARCHED_LOG_BYTES, start)
            # A full disk has kept the last lines out of the file.
            if not text.endswith(self.tail):
                return
            earlier, tail = text[:-LAST_TAIL_BYTES], text[-LAST_TAIL_BYTES:]
            errors = [
                line[:ERROR_LINE_BYTES]
                for line in earlier.splitlines()
                if re.search(rb"(Error|Exception|error):", line)
            ]
            kept = list(dict.fromkeys(errors))[-MAX_EARLIER_ERRORS:]
            gap = [b"meshnode: of the lines up to here, only errors are shown"] if earlier else []
            self.tail = b"\n".join([*kept, *gap, tail])

    def copy(self, output: IO[bytes]) -> None:
        while data := os.read(output.fileno(), 65536):
            self.write(data)


class Node:
    """Opens connections to the node, and proves on them who this job is."""

    def __init__(self, contact: Contact, fields: dict[str, str]) -> None:
        self.contact, self.fields = contact, fields
        self.reports: http.client.HTTPConnection | None = None
        self.was_reached = False
        self.trust(contact.issuer)

    def trust(self, issuer: str) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # The node is known by its URI, whatever address it is reached at.
        context.check_hostname = False
        context.verify_flags |= PARTIAL_CHAIN
        context.load_verify_locations(cadata=issuer)
        context.set_alpn_protocols([PROTOCOL])
        self.context, self.issuer = context, issuer

    def connect(self, timeout_seconds: float = TIMEOUT_SECONDS) -> ssl.SSLSocket:
        connection = dial(self.contact, self.context, timeout_seconds)
        if ("URI", self.contact.node) not in (connection.getpeercert() or {}).get("subjectAltName", ()):
            connection.close()
            raise ssl.SSLCertVerificationError(f"the certificate is not that of {self.contact.node}")
        self.was_reached = True
        return connection

    def open_spare(self) -> ssl.SSLSocket:
        connection = self.connect()
        try:
            fields = {"Host": "node", "Content-Length": "0", "Connection": "upgrade", "Upgrade": "meshnode-reverse"}
            exchange(connection, "POST /meshnode/v1/attach/connection", {**fields, **self.fields}, 101, "node")
        except OSError:
            connection.close()
            raise
        return connection

    def report(self, report: dict[str, object], timeout_seconds: float) -> Answer:
        if self.reports is None or self.reports.sock is None:
            self.reports = http.client.HTTPConnection("node")
            self.reports.sock = self.connect(timeout_seconds)
        self.reports.sock.settimeout(timeout_seconds)
        try:
            self.reports.request("POST", "/meshnode/v1/attach/report", json.dumps(report).encode(), self.fields)
            response = self.reports.getresponse()
            answer = json.loads(response.read())
        except (OSError, ValueError, http.client.HTTPException) as error:
            self.reports.close()
            raise OSError(str(error)) from error
        if response.status != 200:
            raise (Refused if response.status in (401, 409) else OSError)(answer["error"]["message"])
        if answer["issuer"] != self.issuer:
            self.trust(answer["issuer"])
        return Answer(answer["stop"], answer.get("servers"), contacts(answer.get("replicas", [])))


def contacts(objects: list[dict[str, Any]]) -> list[Contact]:
    return [
        Contact(
            fields["host"],
            fields["port"],
            fields.get("proxy_host"),
            fields["proxy_port"],
            fields["node"],
            fields["issuer"],
        )
        for fields in objects
    ]


def dial(contact: Contact, context: ssl.SSLContext, timeout_seconds: float = TIMEOUT_SECONDS) -> ssl.SSLSocket:
    address = (contact.proxy_host, contact.proxy_port) if contact.proxy_host else (contact.host, contact.port)
    with socket.create_connection(address, timeout_seconds) as plain:
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        if contact.proxy_host:
            host = f"[{contact.host}]" if ":" in contact.host else contact.host
            exchange(plain, f"CONNECT {host}:{contact.port}", {"Host": f"{host}:{contact.port}"}, 200, "proxy")
        return context.wrap_socket(plain)


def exchange(connection: socket.socket, line: str, fields: dict[str, str], expected: int, party: str) -> None:
    """Sends a request without a body, and reads the head of its response and not a byte more."""
    lines = [f"{line} HTTP/1.1"] + [f"{name}: {value}" for name, value in fields.items()]
    connection.sendall("\r\n".join(lines + ["", ""]).encode())
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        byte = connection.recv(1)
        if not byte or len(head) > 8192:
            raise OSError(f"the {party} gave no valid response")
        head += byte
    if head.split()[1:2] != [b"%d" % expected]:
        raise OSError(f"the {party} answered {head.splitlines()[0].decode('latin-1')}")


class Server:
    """The inference server: a child process that only this user can reach, or one that already runs."""

    def __init__(self, command: list[str], folder: str, log: Log) -> None:
        self.process: subprocess.Popen[bytes] | None = None
        self.copier: threading.Thread | None = None
        self.failure: str | None = None
        self.address: str | tuple[str, int]
        if len(command) == 2 and command[0] == "--port" and command[1].isdigit():
            self.address, self.key = ("127.0.0.1", int(command[1])), os.environ.get(KEY_VARIABLES[0])
            return
        self.key = secrets.token_hex(32)
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            port: int = probe.getsockname()[1]
        values = {
            "{socket}": f"{folder}/server.sock",
            "{port}": str(port),
            "{keyFile}": f"{folder}/key",
            "{keyConfig}": f"{folder}/key.yaml",
        }
        self.address = values["{socket}"] if any("{socket}" in word for word in command) else ("127.0.0.1", port)
        if not any("{socket}" in word or "{port}" in word for word in command):
            self.failure = "no command with {socket} or {port} was given, and no --port N"
            return
        with open(values["{keyFile}"], "w") as file:
            file.write(self.key)
        # SGLang reads its key from no variable, and others could read it among the arguments.
        with open(values["{keyConfig}"], "w") as file:
            file.write(f'api-key: "{self.key}"\n')
        for placeholder, value in values.items():
            command = [word.replace(placeholder, value) for word in command]
        environment = {**os.environ, **dict.fromkeys(KEY_VARIABLES, self.key)}
        if variable := BIND_VARIABLES.get(os.path.basename(program_of(command))):
            environment[variable] = ",".join(filter(None, [os.environ.get(variable), folder]))
        self.start(command, environment, log)

    def start(self, command: list[str], environment: dict[str, str], log: Log) -> None:
        # A scheduler sends SIGTERM to all processes of a job, some time before it kills them. The server inherits that
        # the signal is blocked, and finishes its requests meanwhile unless it unblocks it, as vLLM does.
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
        try:
            self.process = subprocess.Popen(
                command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
            )
        except OSError as error:
            self.failure = f"{os.path.basename(command[0])} cannot be started: {error.strerror}"
            return
        finally:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
        self.copier = threading.Thread(target=log.copy, args=(self.process.stdout,), daemon=True)
        self.copier.start()

    def open_socket(self) -> socket.socket:
        if isinstance(self.address, str):
            return socket.socket(socket.AF_UNIX)
        connection = socket.socket()
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def is_listening(self) -> bool:
        with contextlib.suppress(OSError), self.open_socket() as connection:
            connection.settimeout(1)
            connection.connect(self.address)
            if self.process and isinstance(self.address, tuple) and is_foreign(self.address[1]):
                self.failure = "another user has taken its port"
                return False
            # vLLM binds its socket long before it serves. Without the key, the status says nothing more.
            connection.sendall(b"GET /v1/models HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
            return connection.recv(65536).startswith(b"HTTP/")
        return False

    def ending(self) -> str | None:
        """How the server has ended; None while it runs."""
        status = self.process.poll() if self.process else None
        if status is None:
            return self.failure
        if self.copier:
            self.copier.join(1)
        return f"exit code {status}" if status >= 0 else f"signal {-status}"

    def stop(self) -> None:
        if self.process is None or self.process.poll() is not None:
            return
        family = descendants(self.process.pid)
        self.process.send_signal(signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(5)
        for pid in family:
            with contextlib.suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        self.process.kill()


def program_of(command: list[str]) -> str:
    """The first word, or the one behind `env` and its variables."""
    words = command[1:] if command[0] == "env" else []
    program = next((word for word in words if "=" not in word), command[0])
    sets_path = any(word.startswith("PATH=") for word in words)
    return command[0] if program.startswith("-") or sets_path else program


def is_foreign(port: int) -> bool:
    """Whether a user other than this one or root listens on a port."""
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(OSError), open(f"/proc/net/{table}") as file:
            for row in map(str.split, file):
                if row[1].endswith(f":{port:04X}") and row[3] == "0A" and int(row[7]) not in (0, os.getuid()):
                    return True
    return False


def descendants(ancestor: int, without: Collection[int] = ()) -> list[int]:
    """All processes below one, but for some and those below them."""
    children: dict[int, list[int]] = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        if int(name) in without:
            continue
        with contextlib.suppress(OSError, IndexError), open(f"/proc/{name}/stat", "rb") as file:
            children.setdefault(int(file.read().rpartition(b")")[2].split()[1]), []).append(int(name))
    found = list(children.get(ancestor, []))
    for pid in found:
        found.extend(children.get(pid, []))
    return found


class End:
    """One of the two sockets between which bytes are passed."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        self.socket = connection
        self.descriptor = connection.fileno()
        self.other: End | None = None
        #: What the other end has received, and this one could not send yet.
        self.unsent = b""


class SpareDialer:
    """Opens the spare connections that are missing. It opens more at once while requests use them up faster than they
    come, which doubles the pace with each round of dials, and fewer after a failure."""

    def __init__(self, node: Node, deliver: Callable[[ssl.SSLSocket], None]) -> None:
        self.node, self.deliver = node, deliver
        self.lock = threading.Condition(threading.Lock())
        self.stopped = threading.Event()
        #: Set while the node refuses the job.
        self.is_paused = False
        self.wanted = SPARE_CONNECTIONS
        self.surge = 0
        self.dials = 0
        self.spares = 0

    def start_dials(self) -> None:
        with self.lock:
            if self.stopped.is_set() or self.is_paused:
                return
            while self.dials < min(DIALS + self.surge, self.wanted + self.surge - self.spares):
                try:
                    threading.Thread(target=self.dial, daemon=True).start()
                except RuntimeError:
                    # The job may start no more threads now. The relay calls again.
                    return
                self.dials += 1

    def dial(self) -> None:
        connection = None
        try:
            connection = self.node.open_spare()
        except OSError:
            with self.lock:
                self.surge //= 2
            self.stopped.wait(2 * RETRY_SECONDS)
        with self.lock:
            self.dials -= 1
            self.spares += connection is not None
            self.lock.notify()
        if connection:
            self.deliver(connection)
        self.start_dials()

    def stop(self) -> None:
        """Lets the handshakes finish that have begun. The node would log one that is cut as a failure."""
        self.stopped.set()
        with self.lock:
            self.lock.wait_for(lambda: self.dials == 0, LAST_DIALS_SECONDS)

    def on_used(self) -> None:
        with self.lock:
            if self.spares < self.wanted:
                self.surge = min(self.surge + 1, MAX_SURGE)
            self.wanted = min(2 * self.wanted, SPARE_CONNECTIONS)
            self.spares -= 1

    def on_closed_unused(self) -> None:
        with self.lock:
            if self.surge == 0:
                self.wanted = max(self.wanted - 1, IDLE_SPARE_CONNECTIONS)
            self.surge = max(self.surge - 1, 0)
            self.spares -= 1


class Relay:
    """Keeps spare connections to the node, and joins each to the server when a request arrives on it."""

    def __init__(self, node: Node, server: Server) -> None:
        self.node, self.server = node, server
        self.poller = select.epoll()
        self.ends: dict[int, End] = {}
        #: When each spare connection was opened.
        self.spares: dict[End, float] = {}
        #: Spare connections from before this time are given up.
        self.doubted_at = 0.0
        #: Ends for which the server's backlog had no room.
        self.unconnected: list[End] = []
        self.dialer = SpareDialer(node, self.deliver)
        self.opened: queue.SimpleQueue[ssl.SSLSocket] = queue.SimpleQueue()
        self.wakeup, self.waker = os.pipe()
        self.poller.register(self.wakeup, select.EPOLLIN)
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def deliver(self, spare: ssl.SSLSocket) -> None:
        self.opened.put(spare)
        os.write(self.waker, b".")

    def run(self) -> None:
        swept_at = 0.0
        while True:
            self.dialer.start_dials()
            # Ends are looked up first, so that an event never meets a later socket with the same descriptor.
            events = [
                (self.ends.get(descriptor), mask)
                for descriptor, mask in self.poller.poll(0.005 if self.unconnected else 0.5)
            ]
            for end, mask in events:
                if end is None:
                    self.adopt_spares()
                elif self.ends.get(end.descriptor) is end:
                    self.handle(end, mask)
            retried, self.unconnected = self.unconnected, []
            for end in retried:
                self.connect(end)
            now = time.monotonic()
            if now - swept_at > 0.5:
                swept_at, limit = now, max(now - SPARE_SECONDS, self.doubted_at)
                for end in [end for end, opened_at in self.spares.items() if opened_at < limit]:
                    self.close(end)

    def adopt_spares(self) -> None:
        for _ in os.read(self.wakeup, 4096):
            end = End(self.opened.get())
            self.spares[end] = time.monotonic()
            self.ends[end.descriptor] = end
            self.poller.register(end.descriptor, select.EPOLLIN)

    def handle(self, end: End, mask: int) -> None:
        if mask & select.EPOLLOUT and end.unsent:
            self.send(end, end.unsent)
        if not mask & ~select.EPOLLOUT or self.ends.get(end.descriptor) is not end:
            return
        try:
            data = end.socket.recv(65536)
        except WOULD_BLOCK:
            return
        except OSError:
            data = b""
        other = end.other
        if other is None:
            self.begin(end, data)
        elif data:
            self.send(other, other.unsent + data)
        elif other.unsent and isinstance(other.socket, ssl.SSLSocket):
            # The end of a response is still on its way.
            self.forget(end)
        else:
            self.close(end)

    def begin(self, end: End, data: bytes) -> None:
        try:
            local = End(self.server.open_socket()) if data else None
        except OSError:
            local = None
        if local is None:
            return self.close(end)
        end.other, local.other, local.unsent = local, end, data
        if self.spares.pop(end, None) is not None:
            self.dialer.on_used()
        self.connect(local)

    def connect(self, local: End) -> None:
        if local.other is None or local.socket.fileno() < 0:
            return
        error = local.socket.connect_ex(self.server.address)
        if error == errno.EAGAIN:
            self.unconnected.append(local)
            self.watch(local.other)
        elif error in (0, errno.EINPROGRESS):
            self.ends[local.descriptor] = local
            self.poller.register(local.descriptor, select.EPOLLIN)
            self.send(local, local.unsent)
        else:
            self.close(local.other)

    def send(self, end: End, data: bytes) -> None:
        was_blocked = bool(end.unsent)
        try:
            end.unsent = data[end.socket.send(data) :]
        except WOULD_BLOCK:
            end.unsent = data
        except OSError:
            if isinstance(end.socket, ssl.SSLSocket):
                return self.close(end)
            # A server may respond before it has read the whole request.
            end.unsent = b""
        if end.other is None or not (was_blocked or end.unsent):
            return
        if not end.unsent and end.other.socket.fileno() < 0:
            return self.close(end)
        self.watch(end)
        self.watch(end.other)

    def watch(self, end: End) -> None:
        """An end is not read while the other cannot send."""
        if self.ends.get(end.descriptor) is end:
            reads = select.EPOLLIN if end.other is None or not end.other.unsent else 0
            self.poller.modify(end.descriptor, reads | (select.EPOLLOUT if end.unsent else 0))

    def forget(self, end: End) -> None:
        if self.ends.get(end.descriptor) is end:
            del self.ends[end.descriptor]
            self.poller.unregister(end.descriptor)
        if isinstance(end.socket, ssl.SSLSocket):
            # Sends close_notify, by which the node knows a response that ends with its connection to be whole.
            with contextlib.suppress(OSError, ValueError):
                end.socket.unwrap()
        end.socket.close()

    def close(self, end: End) -> None:
        self.forget(end)
        if end.other:
            self.forget(end.other)
        if self.spares.pop(end, None) is not None:
            self.dialer.on_closed_unused()


class Link:
    """How the job stands with one node."""

    def __init__(self, node: Node, orphan_seconds: float) -> None:
        self.node, self.orphan_seconds = node, orphan_seconds
        self.relay: Relay | None = None
        #: Since when reports have failed. A job that was suspended has not tried in the meantime.
        self.failing_since: float | None = None
        self.attempted_at = time.monotonic()
        self.rests_until = 0.0
        self.was_accepted = False
        #: Why the job would end if this were its only node.
        self.refusal: Refused | None = None
        #: None if the latest report has failed.
        self.answer: Answer | None = None
        self.logged_error: str | None = None
        self.reported_log = b""

    def report(self, report: dict[str, object], log: Log, timeout_seconds: float) -> None:
        tail, began_at = log.tail, time.monotonic()
        if tail != self.reported_log:
            report = {**report, "log": tail.decode(errors="replace")}
        self.answer = self.refusal = None
        try:
            self.answer = self.node.report(report, timeout_seconds)
        except Refused as refusal:
            self.refusal = refusal
        except OSError as error:
            self.refusal = self.on_failed_report(error, log)
        else:
            self.failing_since = self.logged_error = None
            self.was_accepted = True
            self.reported_log = tail
        if self.refusal or time.monotonic() - began_at >= timeout_seconds:
            self.rests_until = time.monotonic() + REST_SECONDS
        if self.relay:
            self.relay.dialer.is_paused = self.refusal is not None

    def on_failed_report(self, error: OSError, log: Log) -> Refused | None:
        contact, now = self.node.contact, time.monotonic()
        if isinstance(error, ssl.SSLCertVerificationError) and not self.was_accepted:
            return Refused(f"{contact.host} is not the node: {error}")
        was_suspended = now - self.attempted_at > 4 * TIMEOUT_SECONDS
        self.attempted_at = now
        if self.failing_since is None or was_suspended:
            self.failing_since = now
        if self.relay:
            self.relay.doubted_at = now
        quiet_seconds = 2 * REPORT_SECONDS if self.was_accepted else QUIET_START_SECONDS
        quiet_seconds = min(quiet_seconds, self.orphan_seconds / 2)
        if str(error) != self.logged_error and now - self.failing_since > quiet_seconds:
            log.say(f"cannot report to the node at {contact.host}:{contact.port}: {error}")
            self.reported_log = b""
            self.logged_error = str(error)
        if not self.node.was_reached and now - self.failing_since > min(UNREACHED_SECONDS, self.orphan_seconds):
            return Unreached(f"{socket.gethostname()} cannot reach the node at {contact.host}:{contact.port}: {error}")
        if now - self.failing_since > self.orphan_seconds:
            return Refused(f"the node has not answered for {self.orphan_seconds:g} s")
        return None


class Site:
    """The node that has submitted the job, and its replicas. It reports without threads, because a shared job forks."""

    def __init__(self, settings: Settings, replicas: list[Contact]) -> None:
        self.orphan_seconds = settings.orphan_seconds
        # Whoever reads the job's script later has the token, but not this key.
        self.fields = {"Authorization": f"Bearer {settings.token}", "Meshnode-Job-Key": secrets.token_urlsafe(32)}
        #: By the node's URI.
        self.links: dict[str, Link] = {}
        self.orders: list[dict[str, Any]] | None = None
        self.ordering_link: Link | None = None
        for contact in [settings, *replicas]:
            self.learn(contact)

    @property
    def is_cut_off(self) -> bool:
        return not any(link.answer for link in self.links.values())

    @property
    def relays(self) -> list[Relay]:
        return [link.relay for link in self.links.values() if link.relay]

    def learn(self, contact: Contact) -> None:
        link = self.links.get(contact.node)
        if link is None and len(self.links) < MAX_NODES:
            self.links[contact.node] = Link(Node(contact, self.fields), self.orphan_seconds)
        elif link and link.answer is None and link.node.contact != contact:
            link.node.contact = contact
            link.node.trust(contact.issuer)

    def speak_for(self, server: str) -> None:
        """From now on it stands for one server of a shared job. Call this in that server's own process."""
        self.fields["Meshnode-Server"] = server
        for uri, link in self.links.items():
            if link.node.reports is not None:
                link.node.reports.close()
            self.links[uri] = Link(link.node, self.orphan_seconds)
            self.links[uri].rests_until = link.rests_until

    def report(self, report: dict[str, object], log: Log) -> str | None:
        """Returns why to stop, if there is a reason. Raises `Refused` once no node will have the job."""
        others = len(self.links) - 1
        timeout_seconds = max(REPLICAS_TIMEOUT_SECONDS / others, 1.0) if others else TIMEOUT_SECONDS
        for link in list(self.links.values()):
            if self.is_cut_off or time.monotonic() >= link.rests_until:
                link.report(report, log, timeout_seconds)
        refusals = [link.refusal for link in self.links.values() if link.refusal]
        if len(refusals) == len(self.links):
            raise min(refusals, key=lambda refusal: isinstance(refusal, Unreached))
        answers = [link.answer for link in self.links.values() if link.answer]
        if answers:
            self.follow([contact for answer in answers for contact in answer.replicas])
        self.choose_orders()
        return next((answer.stop for answer in answers if answer.stop), None)

    def follow(self, replicas: list[Contact]) -> None:
        """Adds the replicas that are new, and gives up a node that refuses the job and is named by none."""
        named = {contact.node for contact in replicas}
        self.links = {uri: link for uri, link in self.links.items() if uri in named or link.refusal is None}
        for contact in replicas:
            self.learn(contact)

    def choose_orders(self) -> None:
        """Replicas that are cut off from each other both give orders. The job keeps following the same one."""
        ordering = [link for link in self.links.values() if link.answer and link.answer.orders is not None]
        if self.ordering_link not in ordering:
            self.ordering_link = ordering[0] if ordering else None
        answer = self.ordering_link.answer if self.ordering_link else None
        self.orders = answer.orders if answer else None

    def attach(self, server: Server) -> None:
        """Lets each node that has taken the report of a listening server send requests to it."""
        for link in self.links.values():
            if link.answer and link.relay is None:
                link.relay = Relay(link.node, server)


class Job:
    """Reports to the site until the server ends, a node says so, or all nodes stay out of reach."""

    def __init__(self, site: Site, setup: Setup, log: Log) -> None:
        self.site, self.setup, self.log = site, setup, log
        self.has_listened = False
        self.warnings = 0
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2):
            if signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, self.on_signal)

    def on_signal(self, number: int, _: object) -> None:
        # A scheduler may warn several times. A person who interrupts twice wants it to end now.
        self.warnings = min(self.warnings + 1, 2 if number == signal.SIGINT else 1)

    def report(self, state: str, **facts: object) -> str | None:
        """Returns why to stop, if there is a reason."""
        return self.site.report({"state": state, "host": socket.gethostname(), **facts}, self.log)

    def introduce(self) -> int | None:
        """Returns the exit code if the job is not to go on."""
        # The first report binds the token to this job's key. No server is loaded for a node that cannot use it.
        warning = None if self.setup.is_aborted else self.setup.problem
        while True:
            stop = self.report("loading", warning=warning)
            if stop or self.warnings:
                return self.stop(stop)
            if not self.site.is_cut_off:
                break
            time.sleep(RETRY_SECONDS)
        if self.setup.is_aborted:
            self.report("exited", exit=self.setup.problem)
            return self.setup.exit_code or 1
        return None

    def run(self, command: list[str], folder: str, kind: type[Server] = Server) -> int:
        status = self.introduce()
        if status is not None:
            return status
        server = kind(command, folder, self.log)
        try:
            limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
            return self.supervise(server)
        finally:
            server.stop()
            for relay in self.site.relays:
                relay.dialer.stop()

    def stop(self, reason: str | None) -> int:
        self.log.say(f"stopping: {reason or 'a signal came'}")
        return 0

    def ending(self, server: Server) -> str | None:
        """How the server has ended; None while it runs."""
        if not all(relay.thread.is_alive() for relay in self.site.relays):
            return "its relay failed"
        ending = server.ending()
        if ending and not self.has_listened and self.setup.problem:
            return f"{ending}, after {self.setup.problem}"
        return ending

    def supervise(self, server: Server) -> int:
        state, reported_at = "loading", time.monotonic()
        while not self.warnings:
            ending = self.ending(server)
            if ending and not self.warnings:
                self.log.say(f"the server has ended: {ending}")
                self.log.recall_errors()
                self.report("exited", exit=ending)
                return 1
            has_begun_to_listen = state == "loading" and server.is_listening()
            if has_begun_to_listen:
                state = "listening"
            pause = RETRY_SECONDS if self.site.is_cut_off else REPORT_SECONDS
            if has_begun_to_listen or time.monotonic() - reported_at >= pause:
                if stop := self.report(state, serverKey=server.key):
                    return self.stop(stop)
                reported_at = time.monotonic()
            if has_begun_to_listen:
                self.log.say_attached()
                self.has_listened = True
            if self.has_listened:
                self.site.attach(server)
            time.sleep(RETRY_SECONDS if state == "loading" else 0.1)
        return self.drain(server)

    def drain(self, server: Server) -> int:
        """After a signal, keeps the server until the node has no more requests there."""
        while True:
            stop = self.report("ending", serverKey=server.key)
            if stop or self.site.is_cut_off or self.ending(server) or self.warnings > 1:
                return self.stop(stop)
            time.sleep(RETRY_SECONDS)


def probe(settings: Settings, setup: Setup, commands: list[list[str]]) -> str:
    """Says whether each server's program is there and the mesh port answers. It sends nothing, and trusts nobody."""
    if setup.is_aborted:
        return f"probe failed: {setup.problem}"
    for command in commands:
        if shutil.which(program_of(command)) is None:
            return f"probe failed: {program_of(command)} is not found after setup"
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([PROTOCOL])
    route = f"{settings.host}:{settings.port} from {socket.gethostname()}"
    try:
        with dial(settings, context) as connection:
            is_node = connection.selected_alpn_protocol() == PROTOCOL
    except OSError as error:
        return f"probe failed: cannot reach {route}: {error}"
    return f"probe passed: reached {route}" if is_node else f"probe failed: no node's mesh port is at {route}"


def load_module(wanted: str) -> types.ModuleType:
    sys.modules["attach"] = sys.modules[__name__]
    with open(4, encoding="utf-8") as file:
        sections = f"\n{file.read()}".split("\n# module: ")[1:]
    for section in sections:
        name, _, source = section.partition("\n")
        sys.modules[name] = types.ModuleType(name)
        exec(compile(source, f"{name}.py", "exec"), vars(sys.modules[name]))
    return sys.modules[wanted]


def main() -> int:
    with open(3, encoding="utf-8") as file:
        settings, command = Settings(**json.loads(file.readline())), json.loads(file.readline())
        gpu_fields, replicas = json.loads(file.readline()), contacts(json.loads(file.readline()))
    log = Log(sys.argv[1])
    setup = Setup(is_aborted=sys.argv[2] == "aborted", exit_code=int(sys.argv[3]))
    if setup.problem:
        log.say(setup.problem)
    if not settings.token:
        verdict = probe(settings, setup, list(command.values()) if isinstance(command, dict) else [command])
        if isinstance(command, dict) and verdict.startswith("probe passed"):
            share = load_module("share")
            verdict = share.probe_gpus(verdict, share.GPUSettings(**gpu_fields), log)
        log.say(verdict)
        return 0
    # The path of a socket must be short, which a job's TMPDIR may not be.
    folder = tempfile.mkdtemp(prefix="meshnode-", dir="/tmp" if len(tempfile.gettempdir()) > 60 else None)
    try:
        if isinstance(command, dict):
            share = load_module("share")
            job = share.SharedJob(Site(settings, replicas), setup, log, command, share.GPUSettings(**gpu_fields))
            return int(job.serve(folder))
        command = sys.argv[4:] or command
        kind = load_module("workers").SpreadServer if any("{rank}" in word for word in command) else Server
        return Job(Site(settings, replicas), setup, log).run(command, folder, kind)
    except Refused as error:
        log.say(f"stopping: {error}")
        return UNREACHED_EXIT_CODE if isinstance(error, Unreached) else 1
    finally:
        shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    sys.exit(main())
