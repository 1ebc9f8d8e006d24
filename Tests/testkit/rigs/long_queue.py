"""A model with hundreds of waiting requests, for the tests of what happens to them meanwhile."""

import collections
import contextlib
import dataclasses
import hashlib
import http.client
import json
import pathlib
import re
import selectors
import socket
import threading

from testkit.certificates import Authority
from testkit.clients.chat import CHAT, chat_body
from testkit.inference.server_stand_in import USAGE, Handler, StandIn, chunk, completion
from testkit.processes import wait_for
from testkit.rigs.fixed_sites import fixed_model, metric
from testkit.rigs.job_sites import OPERATOR, SECONDS, Node, Sites
from testkit.rigs.nodes import TOKENS

SLOTS = 2
REQUESTS = 200
WAITING = REQUESTS - SLOTS
ALICE, BOB = (hashlib.sha256(name.encode()).hexdigest() for name in ("alice", "bob"))
ERROR_CODE = re.compile(r'"code": ?"(\w+)"')


def tokens(**users: str) -> list[dict]:
    roles = [(role, role, token) for role, token in TOKENS.items()]
    roles += [(name, "user", token) for name, token in users.items()]
    return [{"name": name, "role": role, "sha256": hashlib.sha256(token.encode()).hexdigest()}
            for name, role, token in roles]


class HeldServer(StandIn):
    """Answers only once it is `released`."""

    def __init__(self) -> None:
        super().__init__()
        self.script = self.hold
        self.usage = dict(USAGE)
        self.lock = threading.Lock()
        self.held: set[Handler] = set()
        #: The most requests that it has had at once.
        self.peak = 0

    def hold(self, handler: Handler, body: dict) -> None:
        with self.lock:
            self.held.add(handler)
            self.peak = max(self.peak, len(self.held))
        self.released.wait()
        with self.lock:
            self.held.remove(handler)
        if body.get("stream"):
            handler.events([chunk("One"), chunk(" two", "stop"), {"choices": [], "usage": self.usage}, "[DONE]"])
        else:
            handler.answer(200, completion(usage=self.usage))

    def die(self) -> None:
        self.stop_listening()
        for handler in list(self.held):
            handler.connection.shutdown(socket.SHUT_RDWR)


@dataclasses.dataclass
class Answer:
    #: The status, and the code of the error if there is one. A stream may have both 200 and an error.
    outcome: str
    headers: http.client.HTTPMessage
    text: str


class Crowd(contextlib.ExitStack):
    """Requests that are all sent at once, each on a connection of its own."""

    def __init__(self, node: Node, count: int, token: str, headers: dict[str, str] | None = None, **fields: object):
        super().__init__()
        self.connections = []
        for number in range(count):
            connection = http.client.HTTPConnection(node.settings["listen"]["api"], timeout=SECONDS)
            self.connections.append(self.enter_context(contextlib.closing(connection)))
            body = chat_body("m", f"Question {number}.", max_tokens=8) | fields
            text = json.dumps({name: value for name, value in body.items() if value is not None})
            connection.request("POST", CHAT, text, {"Authorization": f"Bearer {token}", **(headers or {})})

    def answered(self) -> list[http.client.HTTPConnection]:
        """Those whose response has begun."""
        with selectors.DefaultSelector() as selector:
            for connection in self.connections:
                selector.register(connection.sock, selectors.EVENT_READ, connection)
            return [key.data for key, _ in selector.select(0)]

    def answers(self) -> list[Answer]:
        """Waits for all."""
        found = []
        for connection in self.connections:
            response = connection.getresponse()
            text = response.read().decode()
            found.append(Answer(" ".join([str(response.status), *ERROR_CODE.findall(text)]), response.headers, text))
        return found

    def outcomes(self) -> dict[str, int]:
        return collections.Counter(answer.outcome for answer in self.answers())


class LongQueue(Sites):
    """The site `home` has the model `m` at a held server, and the model `idle` at a free one.

    Requests are sent to `entry`, which is that site's node or, if `is_far`, that of a site without models.
    """

    admitted = ("home", "entry", "spare")

    def __init__(self, folder: pathlib.Path, is_far: bool, is_stream: bool = False):
        contextlib.ExitStack.__init__(self)
        self.folder, self.environment, self.nodes = folder, None, []
        self.authority = Authority("tests", folder / "ca")
        self.is_far, self.is_stream = is_far, is_stream
        try:
            self.server = self.add_server()
            free = self.enter_context(contextlib.closing(StandIn()))
            self.idle_model = fixed_model([free], SLOTS) | {"id": "idle"}
            self.home = self.add_site("home", self.models())
            self.entry = self.add_site("entry", []) if is_far else self.home
            self.await_offer("home")
            self.entry.await_state("running", "idle")
        except BaseException:
            self.close()
            raise

    def add_server(self) -> HeldServer:
        return self.enter_context(contextlib.closing(HeldServer()))

    def models(self, server: StandIn | None = None, slots: int = SLOTS, **settings: object) -> list[dict]:
        return [fixed_model([server or self.server], slots) | settings, self.idle_model]

    def add_site(self, site: str, models: list[dict]) -> Node:
        node = self.add(site, "n1", models=models, tokens=tokens(alice=ALICE, bob=BOB), health={"intervalSeconds": 0.2},
                        timeouts={"streamKeepAliveSeconds": 300})
        for other in self.nodes:
            wait_for("the nodes know each other",
                     lambda other=other: len(other.read("/mesh/health")["nodes"]) == len(self.nodes), SECONDS)
        return node

    def await_offer(self, site: str) -> None:
        def is_running() -> bool:
            route = self.entry.client.get("/mesh/route?model=m", headers=OPERATOR).json()
            return any(offer["site"] == site and offer["state"] == "running" for offer in route.get("candidates", []))

        wait_for(f"{site} offers the model", is_running, SECONDS)

    def add_spare(self) -> HeldServer:
        """Another site with the model. Its slots are taken, so that hardly a request leaves for it by itself."""
        server = self.add_server()
        node = self.add_site("spare", self.models(server))
        self.enter_context(Crowd(node, SLOTS + 1, BOB, {"Mesh-Site": "spare"}))
        wait_for("the spare site is full", lambda: metric(node, "meshnode_admission_waiting") >= 1, SECONDS)
        self.await_offer("spare")
        self.spare = node
        return server

    def waiting_at_spare(self) -> int:
        """Without that site's own request.

        Release its server only once all have arrived. The site takes the time of holding for its model's speed,
        and would refuse a latecomer because the queue is too long.
        """
        return metric(self.spare, "meshnode_admission_waiting") - 1

    def send(self, count: int = REQUESTS, token: str = ALICE, **fields: object) -> Crowd:
        return self.enter_context(Crowd(self.entry, count, token, stream=self.is_stream, **fields))

    def fill(self, token: str = ALICE, **fields: object) -> Crowd:
        """Returns once the slots are taken, and the others wait."""
        crowd = self.send(REQUESTS, token, **fields)
        self.await_waiting(WAITING)
        wait_for("the server has its requests", lambda: len(self.server.held) == SLOTS, SECONDS)
        return crowd

    def await_waiting(self, count: int, node: Node | None = None) -> None:
        """Waits until so many requests wait: at a node, or else both at `home` and for the entry."""
        nodes = [node] if node else [self.home, self.entry]
        wait_for(f"{count} requests wait",
                 lambda: all(metric(one, "meshnode_requests_waiting") == count for one in nodes), SECONDS)

    def tokens_left(self, token: str = ALICE) -> int:
        quotas = self.entry.client.get("/v1/quotas", headers={"Authorization": f"Bearer {token}"}).json()["quotas"]
        return next(quota["remaining"] for quota in quotas if quota["unit"] == "tokens")
