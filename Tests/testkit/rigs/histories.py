"""Random histories of what users and operators do at a site, with answers that can be compared between sites."""

import concurrent.futures
import json
import random
import re
from collections.abc import Callable

import httpx

from testkit.clients.chat import CHAT, bearer, chat_body
from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Node
from testkit.rigs.nodes import TOKENS
from testkit.rigs.replicas import stop

NAMES = ["ada", "bo", "cy"]
#: Fields that hold times, durations, secrets and the names of nodes.
VARYING = re.compile(r".*(At|_at|Seconds|Milliseconds)|at|created|key|token|link|api|day|node|nodes|entry|server")
#: The IDs of objects, keys, people and requests, the names of nodes, and waits.
RANDOM_TEXT = re.compile(r"\b(file-|batch_|msgbatch_|resp_|msg_|rs_)[\w-]+|(?<![0-9a-f])[0-9a-f]{12,}|gpu/n\d|in \d+ s")


def comparable(value: object) -> object:
    """Lists are sorted, since things that are made in the same second have any order."""
    if isinstance(value, dict):
        return {name: comparable(field) for name, field in value.items() if not VARYING.fullmatch(name)}
    if isinstance(value, list):
        return sorted(map(comparable, value), key=json.dumps)
    return RANDOM_TEXT.sub("ID", value) if isinstance(value, str) else value


def outcome(answer: httpx.Response, essence: Callable[[dict], object] = lambda body: body) -> object:
    if not answer.is_success:
        error = answer.json()["error"]
        return [answer.status_code, error.get("code") or error["type"]]
    if answer.headers["Content-Type"] != "application/json":
        return [answer.status_code, RANDOM_TEXT.sub("ID", answer.text).count("\n")]
    return [answer.status_code, comparable(essence(answer.json()))]


class Visitor:
    """Calls a site. Each step takes its choices from `chance`, and returns what any equal site must return too."""

    def __init__(self, nodes: list[Node], seed: int):
        self.nodes = nodes
        self.balancer = random.Random(seed)
        #: The routes that were called, as `GET /v1/files/{id}`.
        self.called: set[str] = set()
        self.tokens = [TOKENS["user"]]
        self.links: list[str] = []
        self.sessions: list[str] = []
        #: The IDs of each kind of thing, with its owner's token.
        self.made: dict[str, list[tuple[str, str]]] = {}

    def call(self, route: str, token: str = TOKENS["operator"], name: str = "", at: Node | None = None, **options):
        self.called.add(route)
        method, path = route.split()
        headers = bearer(token) | options.pop("headers", {})
        client = (at or self.balancer.choice(self.nodes)).client
        return client.request(method, re.sub(r"{\w+}", name, path), headers=headers, **options)

    def call_at_once(
        self, chance: random.Random, route: str, token: str = TOKENS["operator"], name: str = "", **options
    ):
        """The same call, up to three times, each at another replica. The successful answers come first."""
        places = self.balancer.sample(self.nodes * (3 // len(self.nodes)), chance.randint(1, 3))
        with concurrent.futures.ThreadPoolExecutor() as clients:
            answers = clients.map(lambda node: self.call(route, token, name, node, **options), places)
            return sorted(answers, key=lambda answer: answer.status_code)

    def token(self, chance: random.Random) -> str:
        return chance.choice([TOKENS["user"], *self.tokens[-4:]])

    def keep(self, kind: str, answer: httpx.Response, token: str) -> None:
        if answer.is_success:
            self.made.setdefault(kind, []).append((answer.json()["id"], token))

    def pick(self, chance: random.Random, kind: str) -> tuple[str, str]:
        """One of the latest things of a kind, and mostly its owner's token."""
        name, token = chance.choice(self.made.get(kind, [("none", TOKENS["user"])])[-3:])
        return name, token if chance.random() < 0.8 else self.token(chance)

    def use(self, chance: random.Random, kind: str, route: str, essence=lambda body: body, **options) -> object:
        name, token = self.pick(chance, kind)
        return outcome(self.call(route, token, name, **options), essence)

    # People and keys

    def let_in(self, answers: list[httpx.Response]) -> object:
        for invitation in (answer.json() for answer in answers if answer.is_success):
            if invitation.get("key"):
                self.tokens.append(invitation["key"])
            else:
                self.links.append(invitation["link"].partition("#link=")[2])
        return list(map(outcome, answers))

    def add_person(self, chance):
        body = {"name": chance.choice(NAMES), "key": chance.random() < 0.3}
        return self.let_in(self.call_at_once(chance, "POST /mesh/users", json=body))

    def make_link(self, chance):
        body = {"logOut": chance.random() < 0.2}
        return self.let_in([self.call("POST /mesh/users/{name}/link", name=chance.choice(NAMES), json=body)])

    def use_link(self, chance):
        answers = self.call_at_once(chance, "POST /page/link", json={"secret": (self.links or ["none"])[-1]})
        self.tokens += [answer.json()["token"] for answer in answers if answer.is_success]
        return list(map(outcome, answers))

    def open_session(self, chance):
        answer = self.call("POST /page/session", self.token(chance))
        if answer.is_success:
            self.tokens.append(answer.json()["token"])
            self.sessions.append(answer.json()["token"])
        return outcome(answer)

    def log_out(self, chance):
        return outcome(self.call("DELETE /page/session", self.token(chance)))

    def remove_person(self, chance):
        return outcome(self.call("DELETE /mesh/users/{name}", name=chance.choice(NAMES)))

    def purge(self, chance):
        user = chance.choice(NAMES)
        answer = self.call("POST /mesh/purge", json={"user": user})
        return [outcome(answer, lambda _: None), self.list_people(chance)]

    def make_keys(self, chance):
        token = self.token(chance)
        body = {"name": f"key-{chance.randrange(10**6)}", "tokensPerDay": chance.choice([None, 100])}
        answers = self.call_at_once(chance, "POST /v1/keys", token, json=body)
        for answer in answers:
            self.keep("key", answer, token)
        self.tokens += [answer.json()["key"] for answer in answers if answer.is_success]
        return list(map(outcome, answers))

    def revoke_key(self, chance):
        return self.use(chance, "key", "DELETE /v1/keys/{id}")

    def extend_key(self, chance):
        return outcome(
            self.call("POST /mesh/keys/{id}/extend", name=self.pick(chance, "key")[0], json={}), lambda _: None
        )

    def block(self, chance):
        answer = self.call(
            "POST /mesh/blocks", json={"kind": "user", "subject": chance.choice(NAMES), "reason": "test"}
        )
        self.keep("block", answer, TOKENS["operator"])
        return outcome(answer, lambda body: body["subject"])

    def unblock(self, chance):
        return self.use(chance, "block", "DELETE /mesh/blocks/{id}", lambda _: None)

    def list_people(self, chance):
        blocks = outcome(self.call("GET /mesh/blocks"), lambda body: [block["subject"] for block in body["blocks"]])
        return [outcome(self.call("GET /mesh/users")), blocks]

    def introduce(self, chance):
        return [outcome(self.call("GET /v1/whoami", token)) for token in self.tokens[-6:]]

    # Requests

    def chat(self, chance):
        token = self.token(chance)
        body = chat_body(chance.choice(["m", "m", "m", "other"]), chance.choice(["Hello.", "refuse"]))
        body["max_tokens"] = 8
        body["stream"] = chance.random() < 0.3
        headers = {"Idempotency-Key": chance.choice("abcdef")} if chance.random() < 0.5 else {}
        # Of several at once, chance decides which fit a quota, and which share an error.
        may_fail = body["model"] != "m" or body["messages"][0]["content"] == "refuse"
        if token != TOKENS["user"] or headers and may_fail:
            answers = [self.call(f"POST {CHAT}", token, json=body, headers=headers)]
        else:
            answers = self.call_at_once(chance, f"POST {CHAT}", token, json=body, headers=headers)
        self.made.setdefault("request", []).append((answers[0].headers["X-Request-Id"], token))
        runs = {answer.headers["X-Request-Id"] for answer in answers if answer.is_success}
        replays = sum("Idempotent-Replayed" in answer.headers for answer in answers)
        return [list(map(outcome, answers)), len(runs), replays]

    def respond(self, chance):
        earlier, token = self.pick(chance, "response")
        body = {"model": "m", "input": "Hello.", "store": True, "max_output_tokens": 16}
        if chance.random() < 0.5:
            body["previous_response_id"] = earlier
        answer = self.call("POST /v1/responses", token, json=body)
        self.keep("response", answer, token)
        return outcome(answer)

    def use_response(self, chance):
        routes = ["GET /v1/responses/{id}", "GET /v1/responses/{id}/input_items", "POST /v1/responses/{id}/cancel"]
        return [self.use(chance, "response", route) for route in routes]

    def delete_response(self, chance):
        return self.use(chance, "response", "DELETE /v1/responses/{id}")

    # Files and batches

    def upload(self, chance):
        token = self.token(chance)
        files = {"file": ("t.csv", f"text\n{chance.choice(['Hello', 'refuse'])}\n")}
        answer = self.call("POST /v1/files", token, files=files, data={"purpose": "user_data"})
        self.keep("file", answer, token)
        return outcome(answer)

    def use_file(self, chance):
        file, token = self.pick(chance, "file")
        preview = self.call("POST /v1/tables/preview", token, json={"input_file_id": file})
        routes = ["GET /v1/files/{id}", "GET /v1/files/{id}/content"]
        return [outcome(preview), *(self.use(chance, "file", route) for route in routes)]

    def delete_file(self, chance):
        return self.use(chance, "file", "DELETE /v1/files/{id}")

    def finish(self, kind: str, route: str, answer: httpx.Response, token: str) -> object:
        """Waits for a batch's end, so that its requests have their place in the history."""
        self.keep(kind, answer, token)
        if not answer.is_success:
            return outcome(answer)

        def ended():
            batch = self.call(route, token, answer.json()["id"])
            status = batch.json().get("status") or batch.json()["processing_status"]
            return batch if status in ("completed", "failed", "ended") else None

        return outcome(wait_for("the batch ends", ended, SECONDS), lambda batch: batch["request_counts"])

    def run_table(self, chance):
        """As the static user, who has no quota. A batch would wait for one until the next month."""
        token = TOKENS["user"]
        table = {"model": "m", "prompt": "{text}"}
        body = {
            "input_file_id": self.pick(chance, "file")[0],
            "endpoint": CHAT,
            "completion_window": "24h",
            "table": table,
        }
        return self.finish("batch", "GET /v1/batches/{id}", self.call("POST /v1/batches", token, json=body), token)

    def retry_table(self, chance):
        batch, token = self.pick(chance, "batch")[0], TOKENS["user"]
        answer = self.call("POST /v1/batches/{id}/retry", token, batch, json={})
        return self.finish("batch", "GET /v1/batches/{id}", answer, token)

    def use_table(self, chance):
        routes = [f"GET /v1/batches/{{id}}{part}" for part in ("", "/table", "/summary")]
        routes.append("POST /v1/batches/{id}/cancel")
        return [self.use(chance, "batch", route, lambda body: body.get("request_counts")) for route in routes]

    def delete_table(self, chance):
        return self.use(chance, "batch", "DELETE /v1/batches/{id}")

    def run_messages(self, chance):
        token = TOKENS["user"]
        body = {"requests": [{"custom_id": "one", "params": chat_body("m", max_tokens=8)}]}
        answer = self.call("POST /v1/messages/batches", token, json=body)
        return self.finish("messages", "GET /v1/messages/batches/{id}", answer, token)

    def use_messages(self, chance):
        routes = [f"GET /v1/messages/batches/{{id}}{part}" for part in ("", "/results")]
        routes.append("POST /v1/messages/batches/{id}/cancel")
        return [self.use(chance, "messages", route, lambda body: body.get("request_counts")) for route in routes]

    def delete_messages(self, chance):
        return self.use(chance, "messages", "DELETE /v1/messages/batches/{id}")

    def list_stored(self, chance):
        def count(body):
            return len(body["data"]), body.get("replicasAway")

        token = self.token(chance)
        routes = ["GET /v1/files", "GET /v1/batches", "GET /v1/messages/batches"]
        own = [outcome(self.call(route, token, params={"limit": 100}), count) for route in routes]
        return [own, outcome(self.call("GET /mesh/batches"), count)]

    def restart(self, chance):
        """One replica after the other, so that the site loses all that a single node holds only in memory."""
        # Only replicas store these, so nobody uses them again.
        self.tokens = [token for token in self.tokens if token not in self.sessions]
        for things in self.made.values():
            things[:] = [(name, "ended" if token in self.sessions else token) for name, token in things]
        for node in self.nodes:
            stop(node)
            node.start()

    # What is written in the background

    def report(self, chance):
        by = {"by": "user,model", "scope": chance.choice(["entered", "served"])}
        routes = ["GET /mesh/usage/sites", "GET /mesh/usage/disputes", "GET /mesh/failures", "GET /mesh/quotas"]
        receipts = self.call("GET /mesh/receipts", params={"limit": 1000})
        return [
            outcome(self.call("GET /mesh/usage", params=by)),
            outcome(receipts, lambda body: [[one["user"], one["model"]] for one in body["receipts"]]),
            outcome(self.call("GET /mesh/usage/statements"), lambda _: None),
            *(outcome(self.call(route)) for route in routes),
        ]

    def look_at_own_use(self, chance):
        token = self.token(chance)
        routes = ["GET /v1/usage", "GET /v1/usage/failures", "GET /v1/quotas", "GET /v1/keys"]
        return [outcome(self.call(route, token)) for route in routes]

    def ask_why(self, chance):
        request, token = self.pick(chance, "request")
        return [
            outcome(self.call("GET /mesh/requests/{id}", name=request), lambda body: body.get("refusal")),
            outcome(self.call("GET /mesh/receipts/{id}", name=request), lambda body: body["user"]),
            outcome(self.call("GET /v1/provenance/{id}", token, request), lambda _: None),
        ]


#: Each step, and how often it is taken.
STEPS = {
    Visitor.add_person: 4,
    Visitor.make_link: 3,
    Visitor.use_link: 5,
    Visitor.open_session: 1,
    Visitor.log_out: 1,
    Visitor.remove_person: 1,
    Visitor.purge: 1,
    Visitor.make_keys: 4,
    Visitor.revoke_key: 2,
    Visitor.extend_key: 1,
    Visitor.block: 1,
    Visitor.unblock: 3,
    Visitor.list_people: 2,
    Visitor.introduce: 2,
    Visitor.chat: 14,
    Visitor.respond: 3,
    Visitor.use_response: 2,
    Visitor.delete_response: 1,
    Visitor.upload: 3,
    Visitor.use_file: 2,
    Visitor.delete_file: 1,
    Visitor.run_table: 2,
    Visitor.retry_table: 1,
    Visitor.use_table: 1,
    Visitor.delete_table: 1,
    Visitor.run_messages: 1,
    Visitor.use_messages: 1,
    Visitor.delete_messages: 1,
    Visitor.list_stored: 2,
    Visitor.restart: 1,
    Visitor.report: 3,
    Visitor.look_at_own_use: 3,
    Visitor.ask_why: 3,
}
#: The steps that change nothing, and whose answers may lag behind the last request.
LAGGING = {Visitor.report, Visitor.look_at_own_use, Visitor.ask_why}
READING = [
    *sorted(LAGGING, key=lambda step: step.__name__),
    Visitor.list_people,
    Visitor.introduce,
    Visitor.use_response,
    Visitor.use_file,
    Visitor.use_table,
    Visitor.use_messages,
    Visitor.list_stored,
]


def history(seed: int, rounds: int) -> list[tuple[Callable, int]]:
    """Each round has all steps in a random order. Each step comes with the seed of its choices."""
    chance = random.Random(seed)
    steps = [step for step, count in STEPS.items() for _ in range(count)]
    return [(step, chance.getrandbits(32)) for _ in range(rounds) for step in chance.sample(steps, len(steps))]
