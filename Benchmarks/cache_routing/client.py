"""Sends conversations, each from a thread and a connection of its own, and times their answers."""

from __future__ import annotations

import collections
import concurrent.futures
import contextlib
import dataclasses
import http.client
import json
import time
from collections.abc import Iterable

from testkit.inference.caching_server import CHAT, MODEL
from testkit.rigs.pooled_sites import USER_TOKENS

TIMEOUT_SECONDS = 300


@dataclasses.dataclass(frozen=True)
class Turn:
    #: From `message`. Turns share their encoded messages, which saves the client CPU time and memory.
    messages: list[bytes]
    output_tokens: int
    pause_seconds: float = 0


@dataclasses.dataclass(frozen=True)
class Conversation:
    #: Determines the user, and so the entry node.
    number: int
    turns: list[Turn]
    start_seconds: float = 0


@dataclasses.dataclass(frozen=True)
class Timing:
    wait_seconds: float
    answer_seconds: float


class FailedRequest(Exception):
    """The response has an error status, or is incomplete."""


def message(role: str, text: str) -> bytes:
    return json.dumps({"role": role, "content": text}).encode()


class Client:
    def __init__(self, urls: list[str], *, users: int = 1, is_streamed: bool = True, speed: float = 1):
        self.urls = urls
        self.users = users
        self.is_streamed = is_streamed
        self.speed = speed
        self.timings: list[Timing] = []
        self._failures: list[str] = []

    @property
    def failures(self) -> dict[str, int]:
        """The number of failed requests, by reason."""
        return dict(collections.Counter(self._failures))

    def run(self, conversations: list[Conversation]) -> None:
        began = time.monotonic()
        with concurrent.futures.ThreadPoolExecutor(len(conversations)) as threads:
            futures = []
            for conversation in sorted(conversations, key=lambda each: each.start_seconds):
                time.sleep(max(began + conversation.start_seconds / self.speed - time.monotonic(), 0))
                futures.append(threads.submit(self._converse, conversation.number % self.users, conversation.turns))
        for future in futures:
            future.result()

    def _converse(self, user: int, turns: Iterable[Turn]) -> None:
        address = self.urls[user % len(self.urls)].removeprefix("http://")
        with contextlib.closing(http.client.HTTPConnection(address, timeout=TIMEOUT_SECONDS)) as connection:
            for turn in turns:
                time.sleep(turn.pause_seconds / self.speed)
                try:
                    self.timings.append(self._ask(connection, user, turn))
                except (FailedRequest, OSError, http.client.HTTPException) as error:
                    self._failures.append(str(error) if isinstance(error, FailedRequest) else type(error).__name__)
                    connection.close()

    def _body(self, user: int, turn: Turn) -> bytes:
        fields = {"model": MODEL, "stream": self.is_streamed, "max_tokens": turn.output_tokens}
        if self.users > 1:
            # MeshNode keeps users' caches apart. The salt gives the other routers the same task.
            fields["cache_salt"] = f"user{user}"
        return b'%s, "messages": [%s]}' % (json.dumps(fields).removesuffix("}").encode(), b", ".join(turn.messages))

    def _ask(self, connection: http.client.HTTPConnection, user: int, turn: Turn) -> Timing:
        body = self._body(user, turn)
        headers = {"Authorization": f"Bearer {USER_TOKENS[user]}", "Content-Type": "application/json"}
        began = time.monotonic()
        connection.request("POST", CHAT, body, headers)
        response = connection.getresponse()
        if response.status != http.HTTPStatus.OK:
            raise FailedRequest(f"status {response.status}")
        if not any(b'"content"' in line for line in response):
            raise FailedRequest("no token")
        first_token_at = time.monotonic()
        rest = response.read()
        if self.is_streamed and (b'"error":' in rest or b"data: [DONE]" not in rest):
            raise FailedRequest("broken stream")
        return Timing(wait_seconds=(first_token_at - began) * self.speed,
                      answer_seconds=(time.monotonic() - began) * self.speed)
