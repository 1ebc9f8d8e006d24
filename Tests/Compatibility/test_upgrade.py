"""A mesh of the last release is upgraded node by node, each on its own state, while users go on.

One node at a time is away, so that every request can be served. A client sends a request to the next node only if its
own is being upgraded. Any other refusal is a failure.
"""

import contextlib
import pathlib
import threading
from collections.abc import Iterator
from typing import Self

import httpx
import pytest
from federations import Member, await_replicas, federation, know_each_other, start_together
from heritage import backend

from testkit.clients.chat import bearer, chat_body
from testkit.inference.stub import Stub
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM
from testkit.rigs.nodes import TOKENS
from testkit.rigs.replicas import Replicas, nginx, stop, write_secret

MODEL = "common"
PATHS = {"plain": "/v1/chat/completions", "streamed": "/v1/chat/completions", "anthropic": "/v1/messages"}
ENDS = {"plain": '"finish_reason": "stop"', "streamed": "data: [DONE]", "anthropic": "message_stop"}
PAUSE_SECONDS = 0.02  # Before each of the five events of a stream.
REQUESTS_IN_EACH_PHASE = 10
REQUESTS_ALLOWED = 5000
SECONDS = 60


class Load:
    """A client of each kind, which sends one request after the other until it is told to stop."""

    def __init__(self, addresses: list[httpx.URL], token: str = TOKENS["user"]):
        """Each request goes to the first of the nodes that takes it."""
        self.addresses = addresses
        self.token = token
        self.away: httpx.URL | None = None
        self.answered = 0
        self.sent_again = 0
        self.failures: list[str] = []
        self.lock = threading.Lock()
        self.is_over = threading.Event()
        self.clients = [threading.Thread(target=self.run, args=(kind,), daemon=True) for kind in PATHS]

    def __enter__(self) -> Self:
        for client in self.clients:
            client.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_over.set()
        for client in self.clients:
            client.join(SECONDS)
            assert not client.is_alive(), "a request was not answered"

    def run(self, kind: str) -> None:
        with httpx.Client(headers=bearer(self.token), timeout=SECONDS) as client:
            while not self.is_over.is_set() and self.answered < REQUESTS_ALLOWED:
                problem = self.ask(client, kind)
                with self.lock:
                    if problem is None:
                        self.answered += 1
                    else:
                        self.failures.append(f"{kind}: {problem}")

    def ask(self, client: httpx.Client, kind: str) -> str | None:
        """What was wrong with the answer of the first node that gave one."""
        body = chat_body(MODEL, max_tokens=8, stream=kind != "plain", stub_pause_seconds=PAUSE_SECONDS)
        for address in self.addresses:
            was_away = self.away == address
            try:
                with client.stream("POST", f"{address}{PATHS[kind]}", json=body) as answer:
                    try:
                        text = answer.read().decode()
                    except httpx.TransportError as error:
                        return f"cut off: {error!r}"
                    if answer.status_code != 503:
                        is_whole = answer.status_code == 200 and ENDS[kind] in text
                        return None if is_whole else f"{answer.status_code} {text[-500:]}"
            except (httpx.ConnectError, httpx.ReadError, httpx.WriteError, httpx.RemoteProtocolError) as error:
                text = repr(error)
            if not was_away and self.away != address:
                return f"refused by {address}, which is not being upgraded: {text[-500:]}"
            with self.lock:
                self.sent_again += 1
        return "no node answers"

    def go_on(self) -> None:
        """Waits until more requests have ended."""
        def ended() -> int:
            return self.answered + len(self.failures)

        enough = ended() + REQUESTS_IN_EACH_PHASE
        wait_for("requests end", lambda: ended() >= enough, SECONDS)

    def upgrade(self, member: Member) -> None:
        """Requests end before the node stops, while it is down, and after it is ready again."""
        self.go_on()
        self.away = member.client.base_url
        member.stop()
        self.go_on()
        member.start(PROGRAM)
        self.away = None
        self.go_on()

    def expect_no_failure(self) -> None:
        print(f"\n{self.answered} requests answered, {self.sent_again} sent again, {len(self.failures)} failures")
        assert not self.failures, "\n".join(self.failures[:10])


@pytest.fixture
def serving() -> Iterator[dict]:
    """The settings of a node that has the model."""
    with contextlib.closing(Stub()) as stub:
        yield {"models": [{"id": MODEL, "backend": backend(f"127.0.0.1:{stub.port}")}]}


@pytest.mark.parametrize("is_seed_first", [True, False], ids=["seed-first", "seed-last"])
def test_upgrade_under_load(released: pathlib.Path, serving: dict, tmp_path: pathlib.Path, is_seed_first: bool):
    """Users come to alpha, which is the only seed and has no model.

    After the first upgrade, delta starts for the first time, with the program that the seed does not run. Unlike a node
    that restarts, it knows no other node and no version, so it has to greet the seed.
    """
    models = {"beta": MODEL, "gamma": MODEL}
    sites = {"alpha": {}, "beta": serving, "gamma": serving, "delta": {}}
    with federation(tmp_path, sites, seed="alpha") as (alpha, beta, gamma, delta):
        members = [alpha, beta, gamma]
        start_together(dict.fromkeys(members, released))
        know_each_other(members, models)
        keys = {member: member.post("/v1/keys", json={"name": "kept"}).json()["key"] for member in members}
        first, *later = [alpha, beta, gamma, delta] if is_seed_first else [beta, gamma, alpha]
        with Load([member.client.base_url for member in members]) as load:
            load.upgrade(first)
            delta.start(released if is_seed_first else PROGRAM)
            members.append(delta)
            for member in later:
                know_each_other(members, models)
                assert delta.chat(MODEL).status_code == 200
                load.upgrade(member)
        load.expect_no_failure()

        for member, key in keys.items():
            answer = member.client.get("/v1/models", headers=bearer(key))
            assert answer.status_code == 200, f"{member.site} has lost a key: {answer.text}"

        def booked() -> int:
            rows = [row for member in keys for row in member.read("/mesh/usage?by=model")["rows"]]
            return sum(row["requests"] - row["failures"] for row in rows)

        # One that a client sent again may be there twice.
        wait_for(f"{load.answered} requests are in the books", lambda: booked() >= load.answered, SECONDS)


def expect_shared_access(one: Member, other: Member) -> None:
    """What is made or withdrawn at one replica holds at the other as soon as the request returns."""
    def status(token: str) -> int:
        return other.client.get("/v1/models", headers=bearer(token)).status_code

    key = one.post("/v1/keys", json={"name": "new"}).json()
    person = one.post("/mesh/users", "operator", json={"name": f"of-{one.client.base_url.port}", "key": True}).json()
    assert status(key["key"]) == status(person["key"]) == 200
    one.client.delete(f"/v1/keys/{key['id']}", headers=bearer(TOKENS["user"])).raise_for_status()
    block = {"kind": "user", "subject": f"of-{one.client.base_url.port}", "reason": "a test"}
    one.post("/mesh/blocks", "operator", json=block).raise_for_status()
    assert (status(key["key"]), status(person["key"])) == (401, 403)

    file = one.post("/v1/files", files={"file": ("notes.txt", "shared")}, data={"purpose": "user_data"}).json()["id"]
    assert file in [listed["id"] for listed in other.read("/v1/files", "user")["data"]]
    assert other.get(f"/v1/files/{file}/content", "user").text == "shared"


def test_replicas_are_upgraded_under_load(released: pathlib.Path, serving: dict, tmp_path: pathlib.Path):
    """The clients have an API key that the release has made, and a quota that the replicas share."""
    settings = serving | {"siteSecretFile": write_secret(tmp_path / "site.secret"),
                          "quotas": [{"name": "ample", "each": "user", "tokensPerDay": 10**9}]}
    with federation(tmp_path, {"twins/n1": settings, "twins/n2": settings}) as (first, second):
        start_together({first: released, second: released})
        await_replicas(first, second)
        key = second.post("/v1/keys", json={"name": "kept"}).json()["key"]
        with Load([first.client.base_url, second.client.base_url], key) as load:
            load.upgrade(first)
            await_replicas(first, second)
            expect_shared_access(first, second)
            expect_shared_access(second, first)
            load.upgrade(second)
        load.expect_no_failure()
        assert second.client.get("/v1/models", headers=bearer(key)).status_code == 200


@pytest.mark.parametrize("count", [2, *(pytest.param(count, marks=pytest.mark.long) for count in [2, 3] * 10)])
def test_the_manuals_upgrade_behind_nginx(released: pathlib.Path, serving: dict, tmp_path: pathlib.Path, count: int):
    """Nothing is sent again, and the next replica stops as soon as the last one is ready."""
    quotas = [{"name": "ample", "each": "user", "tokensPerMonth": 10**9}]
    with (
        Replicas(tmp_path, count, program=released, quotas=quotas, **serving) as site,
        nginx(tmp_path, site.nodes) as balancer,
    ):
        with Load([balancer.client.base_url]) as load:
            load.go_on()
            for node in site.nodes:
                stop(node)
                node.program = PROGRAM
                node.start()
            load.go_on()
        load.expect_no_failure()
        site.await_agreement()

        def is_counted_once() -> bool:
            [usage] = balancer.read("/mesh/usage")["rows"]
            [quota] = balancer.read("/mesh/quotas")["quotas"]
            return (usage["requests"], usage["inputTokens"] + usage["outputTokens"]) == (load.answered, quota["taken"])

        wait_for("the usage and the quota have all requests", is_counted_once, SECONDS)
