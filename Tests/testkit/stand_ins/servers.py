"""What the tests' own HTTP servers have in common."""

import json
import sys
import threading
from collections.abc import Iterable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SHUTDOWN_POLL_SECONDS = 0.05


def encode_event(data: dict | str) -> bytes:
    """One server-sent event. A string, such as `[DONE]`, is sent as it is."""
    return f"data: {data if isinstance(data, str) else json.dumps(data)}\n\n".encode()


def is_probe(body: bytes) -> bool:
    """Whether a node asks this to check its server, and not for a user."""
    return b'"user":"meshnode-probe"' in body[:200]


class JSONHandler(BaseHTTPRequestHandler):
    """Answers with JSON, bytes or a stream, on connections that are kept."""

    protocol_version = "HTTP/1.1"
    # Head and body are two writes: without this the second waits for the first to be acknowledged, up to 40 ms.
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def read_body(self) -> bytes:
        """Fails without Content-Length, as a server does that accepts no chunked requests."""
        return self.rfile.read(int(self.headers["Content-Length"]))

    def send(self, media_type: str, data: bytes, status: int = 200) -> None:
        self.send_response(status)
        self.send_header("Content-Type", media_type)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def answer(self, status: int, body: object) -> None:
        self.send("application/json", json.dumps(body).encode(), status)

    def begin_chunks(self, media_type: str) -> None:
        self.send_response(200)
        self.send_header("Content-Type", media_type)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()

    def write_chunk(self, data: bytes) -> None:
        self.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))

    def write_event(self, data: dict | str) -> None:
        self.write_chunk(encode_event(data))

    def end_chunks(self) -> None:
        self.write_chunk(b"")

    def chunks(self, media_type: str, pieces: Iterable[bytes]) -> None:
        self.begin_chunks(media_type)
        for data in pieces:
            self.write_chunk(data)
        self.end_chunks()

    def events(self, events: Iterable[dict | str]) -> None:
        self.chunks("text/event-stream", map(encode_event, events))


class Listener(ThreadingHTTPServer):
    request_queue_size = 256

    def handle_error(self, *arguments) -> None:
        # Tests break connections on purpose.
        if not isinstance(sys.exc_info()[1], OSError):
            super().handle_error(*arguments)


class LoopbackServer:
    """Serves in a thread of the test. Handlers reach this object as `owner`."""

    def __init__(self, handler: type[JSONHandler], port: int = 0):
        self.server = Listener(("127.0.0.1", port), handler)
        self.port = self.server.server_port
        self.set_handler(handler)
        threading.Thread(target=self.server.serve_forever, args=(SHUTDOWN_POLL_SECONDS,), daemon=True).start()

    def set_handler(self, handler: type[JSONHandler]) -> None:
        """Connections that are already open keep their handler."""
        self.server.RequestHandlerClass = type("Bound", (handler,), {"owner": self})

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()
