"""A stand-in for the server of a model that is no language model. It has no OpenAI route."""

import dataclasses
import json
import threading
from collections.abc import Callable
from email.message import Message
from http.server import ThreadingHTTPServer

from testkit.processes import free_port
from testkit.stand_ins.servers import JSONHandler


@dataclasses.dataclass
class Task:
    path: str
    headers: Message
    body: dict


class TaskServer:
    """Answers every task with its own label and what it was sent."""

    def __init__(self, label: str, port: int | None = None):
        self.label = label
        self.tasks: list[Task] = []
        self.health = 404
        #: Answers a task instead.
        self.script: Callable[[Handler, dict], None] | None = None
        address = ("127.0.0.1", port or free_port())
        self.server = ThreadingHTTPServer(address, type("Bound", (Handler,), {"owner": self}))
        self.server.daemon_threads = True
        self.server.handle_error = lambda *_: None
        self.url = f"http://127.0.0.1:{self.server.server_address[1]}"
        threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()

    def entry(self, name: str = "sam", **settings: object) -> dict:
        return {"id": name, "endpoints": ["segment"], "backend": {"kind": "openai", "url": self.url}, **settings}

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()


class Handler(JSONHandler):
    owner: TaskServer

    def send(self, media_type: str, data: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Type", media_type)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self) -> None:
        self.answer(self.owner.health if self.path == "/health" else 404, {})

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.owner.tasks.append(Task(self.path, self.headers, body))
        if self.owner.script:
            self.owner.script(self, body)
        else:
            self.answer(200, {"server": self.owner.label, "got": body})
