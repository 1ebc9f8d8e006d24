"""The network between a client and a server: a TCP relay that can delay and cut connections."""

import collections
import contextlib
import math
import select
import socket
import threading
import time

from testkit.processes import dialled, free_port


class Relay:
    """Listens on `address`, and passes each connection on to `target_port` on loopback."""

    def __init__(self, address: str):
        self.target_port = 0
        #: Added to each round trip.
        self.delay_seconds = 0.0
        #: A connection is cut once its client has sent more than this.
        self.limit_bytes = math.inf
        self.accepted = 0
        self.last_used = time.monotonic()
        self.port = free_port()
        self._clients: set[socket.socket] = set()
        self._server = socket.create_server((address, self.port))
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self) -> None:
        """Ends the open connections; new ones are still accepted."""
        for client in list(self._clients):
            with contextlib.suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._server.shutdown(socket.SHUT_RDWR)
        self._server.close()
        self.cut()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._server.accept()
                self.accepted += 1
                self._clients.add(client)
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, dialled(("127.0.0.1", self.target_port)) as server:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            readable = select.poll()
            for end in (client, server):
                readable.register(end, select.POLLIN)
            sent_bytes = 0
            while sent_bytes <= self.limit_bytes:
                source, sink = (client, server) if readable.poll()[0][0] == client.fileno() else (server, client)
                if not (part := source.recv(65536)):
                    break
                self.last_used = time.monotonic()
                if source is client:
                    sent_bytes += len(part)
                    time.sleep(self.delay_seconds)
                sink.sendall(part)
        self._clients.discard(client)


class DistantRelay(Relay):
    """A long link without a limit of bandwidth: each byte takes half a round trip, however many are in flight."""

    def __init__(self, target_port: int, round_trip_seconds: float):
        super().__init__("127.0.0.1")
        self.target_port = target_port
        self.delay_seconds = round_trip_seconds

    def _serve(self, client: socket.socket) -> None:
        # TCP's handshake.
        time.sleep(self.delay_seconds)
        with contextlib.suppress(OSError), client, dialled(("127.0.0.1", self.target_port)) as server:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            responses = threading.Thread(target=self._forward, args=(server, client), daemon=True)
            responses.start()
            self._forward(client, server)
            responses.join()
        self._clients.discard(client)

    def _forward(self, source: socket.socket, sink: socket.socket) -> None:
        in_flight: collections.deque[tuple[float, bytes]] = collections.deque()
        readable = select.poll()
        readable.register(source, select.POLLIN)
        is_open = True
        with contextlib.suppress(OSError):
            while is_open or in_flight:
                timeout_milliseconds = max(in_flight[0][0] - time.monotonic(), 0) * 1000 if in_flight else None
                if readable.poll(timeout_milliseconds):
                    if part := source.recv(65536):
                        in_flight.append((time.monotonic() + self.delay_seconds / 2, part))
                    else:
                        is_open = False
                        readable.unregister(source)
                while in_flight and in_flight[0][0] <= time.monotonic():
                    sink.sendall(in_flight.popleft()[1])
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_WR)
