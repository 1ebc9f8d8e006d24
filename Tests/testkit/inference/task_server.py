"""A stand-in for the server of a model that is no language model. It has no OpenAI route."""

import dataclasses
import json
from collections.abc import Callable
from email.message import Message

from testkit.processes import free_port
from testkit.stand_ins.servers import JSONHandler, LoopbackServer


@dataclasses.dataclass
class Task:
    path: str
    headers: Message
    body: dict


class TaskServer(LoopbackServer):
    """Answers every task with its own label and what it was sent."""

    def __init__(self, label: str, port: int | None = None):
        self.label = label
        self.tasks: list[Task] = []
        self.health = 404
        #: Answers a task instead.
        self.script: Callable[[Handler, dict], None] | None = None
        super().__init__(Handler, port or free_port())
        self.url = f"http://127.0.0.1:{self.port}"

    def entry(self, name: str = "sam", **settings: object) -> dict:
        return {"id": name, "endpoints": ["segment"], "backend": {"kind": "openai", "url": self.url}, **settings}


class Handler(JSONHandler):
    owner: TaskServer

    def do_GET(self) -> None:
        self.answer(self.owner.health if self.path == "/health" else 404, {})

    def do_POST(self) -> None:
        body = json.loads(self.read_body())
        self.owner.tasks.append(Task(self.path, self.headers, body))
        if self.owner.script:
            self.owner.script(self, body)
        else:
            self.answer(200, {"server": self.owner.label, "got": body})
