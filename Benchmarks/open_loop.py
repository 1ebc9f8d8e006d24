"""A client that sends requests at a fixed rate, whatever becomes of them, and a server that answers at once."""

import collections
import contextlib
import dataclasses
import json
import re
import select
import socket
import ssl
import time

#: A client gives a request up after this time, and closes its connection.
TIMEOUT_SECONDS = 2.0
TICK_SECONDS = 0.005
#: A client that has fallen behind would otherwise spend seconds on opening connections, and read no answer.
MAX_NEW_CONNECTIONS_PER_TICK = 64
WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
CONTENT_LENGTH = re.compile(rb"content-length: *(\d+)", re.IGNORECASE)


def is_complete(message: bytes) -> bool:
    head, separator, body = message.partition(b"\r\n\r\n")
    length = CONTENT_LENGTH.search(head)
    return bool(separator) and len(body) >= (int(length[1]) if length else 0)


@dataclasses.dataclass(eq=False)
class Connection:
    socket: socket.socket
    is_established: bool = False
    received: bytes = b""


@dataclasses.dataclass
class Tally:
    offered: int = 0
    #: The seconds that each request took which was answered with 200 in time.
    latencies: list[float] = dataclasses.field(default_factory=list)


class Client:
    """Like an SDK, it takes an idle connection or else opens one. A request that finds all in use is lost."""

    def __init__(self, port: int, request: bytes, tls: ssl.SSLContext | None, keeps_connections: bool) -> None:
        self.port = port
        self.request = request
        self.tls = tls
        self.keeps_connections = keeps_connections
        self.poller = select.epoll()
        self.connections: dict[int, Connection] = {}
        self.idle: list[Connection] = []
        #: When each request in flight began, oldest first.
        self.in_flight: collections.OrderedDict[Connection, float] = collections.OrderedDict()
        self.tally = Tally()

    def run(self, rate: float, seconds: float, max_connections: int) -> Tally:
        """Offers `rate` requests a second. Those in flight at the end go on in the next run."""
        self.tally = Tally()
        began = time.monotonic()
        while (now := time.monotonic()) < began + seconds:
            due = int((now - began) * rate) - self.tally.offered
            self.tally.offered += due
            room = min(max(max_connections - len(self.connections), 0), MAX_NEW_CONNECTIONS_PER_TICK)
            for _ in range(min(due, len(self.idle) + room)):
                self.begin(now)
            for descriptor, _ in self.poller.poll(TICK_SECONDS):
                self.advance(self.connections[descriptor])
            while self.in_flight and next(iter(self.in_flight.values())) < now - TIMEOUT_SECONDS:
                self.drop(next(iter(self.in_flight)))
        return self.tally

    def close(self) -> None:
        for connection in list(self.connections.values()):
            self.drop(connection)
        self.poller.close()

    def begin(self, now: float) -> None:
        connection = self.idle.pop() if self.idle else self.connect()
        self.in_flight[connection] = now
        if connection.is_established:
            try:
                connection.socket.sendall(self.request)
            except OSError:
                self.drop(connection)

    def connect(self) -> Connection:
        connection = Connection(socket.socket(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK))
        connection.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.socket.connect_ex(("127.0.0.1", self.port))
        self.connections[connection.socket.fileno()] = connection
        self.poller.register(connection.socket, select.EPOLLOUT)
        return connection

    def advance(self, connection: Connection) -> None:
        try:
            if connection.is_established:
                self.receive(connection)
            else:
                self.establish(connection)
        except WOULD_BLOCK:
            pass
        except OSError:
            self.drop(connection)

    def establish(self, connection: Connection) -> None:
        if not isinstance(connection.socket, ssl.SSLSocket):
            # Raises if the connection has failed.
            connection.socket.getpeername()
            self.poller.modify(connection.socket, select.EPOLLIN)
            if self.tls:
                connection.socket = self.tls.wrap_socket(connection.socket, do_handshake_on_connect=False)
        if isinstance(connection.socket, ssl.SSLSocket):
            connection.socket.do_handshake()
        connection.is_established = True
        connection.socket.sendall(self.request)

    def receive(self, connection: Connection) -> None:
        data = connection.socket.recv(65536)
        if not data or connection not in self.in_flight:
            raise ConnectionResetError
        connection.received += data
        if not is_complete(connection.received):
            return
        began = self.in_flight.pop(connection)
        if connection.received.startswith(b"HTTP/1.1 200"):
            self.tally.latencies.append(time.monotonic() - began)
        connection.received = b""
        if self.keeps_connections:
            self.idle.append(connection)
        else:
            self.drop(connection)

    def drop(self, connection: Connection) -> None:
        if self.in_flight.pop(connection, None) is None and connection in self.idle:
            self.idle.remove(connection)
        del self.connections[connection.socket.fileno()]
        connection.socket.close()


def response(status: int, body: object) -> bytes:
    text = json.dumps(body).encode()
    head = f"HTTP/1.1 {status} -\r\nContent-Type: application/json\r\nContent-Length: {len(text)}\r\n\r\n"
    return head.encode() + text


def serve(listener: socket.socket, answers: dict[bytes, object]) -> None:
    """Answers each path with its JSON, for ever."""
    responses = {path: response(200, body) for path, body in answers.items()}
    not_found = response(404, {})
    connections: dict[int, Connection] = {}
    poller = select.epoll()
    poller.register(listener, select.EPOLLIN)

    def answer(connection: Connection) -> bool:
        with contextlib.suppress(OSError):
            data = connection.socket.recv(65536)
            connection.received += data
            if is_complete(connection.received):
                connection.socket.sendall(responses.get(connection.received.split(b" ", 2)[1], not_found))
                connection.received = b""
            return bool(data)
        return False

    while True:
        for descriptor, _ in poller.poll():
            if descriptor == listener.fileno():
                accepted = listener.accept()[0]
                connections[accepted.fileno()] = Connection(accepted)
                poller.register(accepted, select.EPOLLIN)
            elif not answer(connections[descriptor]):
                connections.pop(descriptor).socket.close()
