"""A federation of a release is upgraded node by node, each on its own state, while users go on.

Users come to alpha, which has no model; beta and gamma have the same one. One node at a time is away, so that every
request can be served: a client whose node is down, or says 503, sends it to the next.
"""

import pathlib
import threading
from collections.abc import Iterator
from typing import Self

import httpx
import pytest
from federations import ROLES, Member, federation, know_each_other, start_together

from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM

MODEL = "common"
PATHS = {"plain": "/v1/chat/completions", "streamed": "/v1/chat/completions", "anthropic": "/v1/messages"}
ENDS = {"plain": '"finish_reason": "stop"', "streamed": "data: [DONE]", "anthropic": "message_stop"}
PAUSE_SECONDS = 0.02  # Before each of the five events of a stream.
REQUESTS_IN_EACH_PHASE = 10
REQUESTS_ALLOWED = 5000
SECONDS = 60


class Load:
    """A client of each kind, which sends one request after the other until it is told to stop."""

    def __init__(self, members: list[Member]):
        self.addresses = [member.client.base_url for member in members]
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
        with httpx.Client(headers=ROLES["user"], timeout=SECONDS) as client:
            while not self.is_over.is_set() and self.answered < REQUESTS_ALLOWED:
                problem = self.ask(client, kind)
                with self.lock:
                    if problem is None:
                        self.answered += 1
                    else:
                        self.failures.append(f"{kind}: {problem}")

    def ask(self, client: httpx.Client, kind: str) -> str | None:
        """What was wrong with the answer of the first node that gave one."""
        body = {"model": MODEL, "max_tokens": 8, "messages": [{"role": "user", "content": "Hello."}],
                "stream": kind != "plain", "stub_pause_seconds": PAUSE_SECONDS}
        for address in self.addresses:
            try:
                with client.stream("POST", f"{address}{PATHS[kind]}", json=body) as answer:
                    try:
                        text = answer.read().decode()
                    except httpx.TransportError as error:
                        return f"cut off: {error!r}"
                    if answer.status_code != 503:
                        is_whole = answer.status_code == 200 and ENDS[kind] in text
                        return None if is_whole else f"{answer.status_code} {text[-500:]}"
            except (httpx.ConnectError, httpx.ReadError, httpx.WriteError, httpx.RemoteProtocolError):
                pass
            with self.lock:
                self.sent_again += 1
        return "no node answers"

    def go_on(self) -> None:
        """Waits until more requests have ended."""
        def ended() -> int:
            return self.answered + len(self.failures)

        enough = ended() + REQUESTS_IN_EACH_PHASE
        wait_for("requests end", lambda: ended() >= enough, SECONDS)


@pytest.fixture
def members(tmp_path: pathlib.Path) -> Iterator[list[Member]]:
    stub = Stub()
    server = {"kind": "openai", "url": f"http://127.0.0.1:{stub.port}/v1", "upstreamModel": CHAT_MODEL}
    serving = {"models": [{"id": MODEL, "backend": server}]}
    try:
        with federation(tmp_path, {"alpha": {}, "beta": serving, "gamma": serving}) as members:
            yield members
    finally:
        stub.close()


@pytest.mark.slow_per_release
@pytest.mark.parametrize("order", [["alpha", "beta", "gamma"], ["beta", "gamma", "alpha"]],
                         ids=["entry-first", "servers-first"])
def test_upgrade_under_load(released: pathlib.Path, members: list[Member], order: list[str]):
    models = {"beta": MODEL, "gamma": MODEL}
    by_site = {member.site: member for member in members}
    start_together(dict.fromkeys(members, released))
    know_each_other(members, models)
    keys = {site: member.post("/v1/keys", json={"name": "kept"}).json()["key"] for site, member in by_site.items()}
    with Load(members) as load:
        for site in order:
            load.go_on()
            by_site[site].stop()
            load.go_on()
            by_site[site].start(PROGRAM)
            know_each_other(members, models)
        load.go_on()
    print(f"\n{' then '.join(order)}: {load.answered} requests answered, {len(load.failures)} failures, "
          f"{load.sent_again} sent again to another node")
    assert not load.failures, "\n".join(load.failures[:10])

    for site, member in by_site.items():
        answer = member.client.get("/v1/models", headers={"Authorization": f"Bearer {keys[site]}"})
        assert answer.status_code == 200, f"{site} has lost a key: {answer.text}"

    def booked() -> int:
        rows = [row for member in members for row in member.read("/mesh/usage?by=model")["rows"]]
        return sum(row["requests"] - row["failures"] for row in rows)

    # One that a client sent again may be there twice.
    wait_for(f"{load.answered} requests are in the books", lambda: booked() >= load.answered, SECONDS)
