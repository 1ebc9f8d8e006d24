"""Clients that send interactive requests, and record what they see."""

from __future__ import annotations

import asyncio
import dataclasses
import itertools
import json
import random
from collections.abc import Coroutine
from typing import Any

import httpx

from . import topology
from .history import Nature, Recorder, Request
from .inference import prompt_text
from .node import Node

REQUESTS_PER_SECOND = 5
#: New requests are left out beyond this, which bounds the connections that clients can cause.
MAX_IN_FLIGHT = 32
#: One user sends this many requests at once, at this mean interval. They need the pool for a few seconds.
BURST_REQUESTS = 40
BURST_GAP_SECONDS = 30
#: A long queue has this many requests, which need the pool for about five seconds.
QUEUE_REQUESTS = 200
QUEUE_GAP_SECONDS = 40
#: Each request for `tasks` starts a Python.
MODEL_WEIGHTS = {"shared": 10, "pooled": 10, "single": 3, "tasks": 1, "unknown": 0.5}
#: The mean pause of each client of a swapped model. Some pauses leave the model idle, and others keep it busy.
SWAPPED_GAP_SECONDS = 2
#: A site's own users wait for a turn. The first estimate for that is four times `EXPECTED_LOAD_SECONDS`: another
#: model's load and turn, and the own load. A node rightly refuses a shorter deadline at once.
OWNER_DEADLINE_SECONDS = 120
#: Guests have no right to a turn, so they take only what is there.
GUEST_DEADLINE_SECONDS = 2
GUEST_SHARE = 0.3
#: As in OpenAI's SDK.
SDK_RETRIES = 2
CHAT, MESSAGES = "/v1/chat/completions", "/v1/messages"


def chat_body(model: str, prompt: str, nature: Nature, tokens: int) -> dict[str, Any]:
    messages = [{"role": "user", "content": prompt_text(prompt, nature)}]
    return {"model": model, "max_tokens": tokens, "messages": messages}


def authorization(user: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {topology.token_of(user)}"}


def text_of(message: dict[str, Any]) -> str:
    """The text in a response or an event, of OpenAI's or Anthropic's dialect."""
    parts = [choice.get("delta") or choice.get("message") or {} for choice in message.get("choices", [])]
    blocks = [*message.get("content", []), message.get("delta", {})]
    return "".join([part.get("content") or "" for part in parts] + [block.get("text", "") for block in blocks])


def read_message(request: Request, data: str, is_whole_body: bool) -> None:
    """Adds an event, or a whole body, to what the client has seen."""
    if data == "[DONE]":
        request.end_marks += 1
        return
    try:
        message = json.loads(data)
    except ValueError:
        request.words.append(f"not JSON: {data[:80]}")
        return
    if error := message.get("error"):
        request.error_code = str(error.get("code") or error.get("type") or "")
        request.error_message = error.get("message", "")
        return
    request.words += text_of(message).split()
    if is_whole_body or message.get("type") == "message_stop":
        request.end_marks += 1


class Clients:
    def __init__(self, recorder: Recorder, nodes: dict[str, Node], seed: int) -> None:
        self.recorder, self.nodes = recorder, nodes
        self.seed = seed
        self.chance = random.Random(f"clients {seed}")
        self.numbers = itertools.count(1)
        self.tasks: list[asyncio.Task[None]] = []

    def new_request(self, user: str, entry: str, model: str, tokens: int) -> Request:
        return Request(f"r{next(self.numbers)}", user, entry, model, tokens, topology.sites_of(model))

    async def keep_sending(self, until: float) -> None:
        """Sends at random moments, however slow the answers are."""
        while self.recorder.now() < until:
            # It is drawn in any case, so that the same seed gives the same requests.
            work = self.draw_request()
            self.tasks = [task for task in self.tasks if not task.done() or task.exception()]
            if len(self.tasks) < MAX_IN_FLIGHT:
                self.tasks.append(asyncio.create_task(work))
            else:
                work.close()
            await asyncio.sleep(self.chance.expovariate(REQUESTS_PER_SECOND))

    async def keep_bursting(self, until: float) -> None:
        """One burst at a time, so that the connections stay bounded."""
        chance = random.Random(f"bursts {self.seed}")
        while (pause := chance.uniform(0, 2 * BURST_GAP_SECONDS)) < until - self.recorder.now():
            await asyncio.sleep(pause)
            user, entry = chance.choice(topology.USERS), chance.choice(topology.SITES)
            burst = [self.new_request(user, entry, "pooled", chance.randint(2, 6)) for _ in range(BURST_REQUESTS)]
            for request in burst:
                request.is_stream = chance.random() < 0.5
            await asyncio.gather(*(self.send(request, {}) for request in burst))

    async def keep_queueing(self, until: float) -> None:
        """One long queue at a time."""
        chance = random.Random(f"queues {self.seed}")
        while (pause := chance.uniform(0, 2 * QUEUE_GAP_SECONDS)) < until - self.recorder.now():
            await asyncio.sleep(pause)
            entry = chance.choice(topology.SITES)
            queue = [self.new_request(topology.QUEUE_USER, entry, "pooled", tokens=1) for _ in range(QUEUE_REQUESTS)]
            for request in queue:
                request.is_stream = chance.random() < 0.5
            await asyncio.gather(*(self.send(request, {}) for request in queue))

    async def keep_asking(self, offer: topology.Offer, until: float) -> None:
        """Sends one request at a time to a swapped model, so that its waits displace no other requests."""
        chance = random.Random(f"clients of {offer.model} {self.seed}")
        guests = [site for site in topology.SITES if site != offer.site]
        while self.recorder.now() < until:
            is_guest = chance.random() < GUEST_SHARE
            entry = chance.choice(guests) if is_guest else offer.site
            request = self.new_request(chance.choice(topology.USERS), entry, offer.model, tokens=chance.randint(2, 6))
            request.is_stream = chance.random() < 0.7
            request.deadline_seconds = GUEST_DEADLINE_SECONDS if is_guest else OWNER_DEADLINE_SECONDS
            await self.send(request, {})
            await asyncio.sleep(min(chance.expovariate(1 / SWAPPED_GAP_SECONDS), until - self.recorder.now()))

    def draw_request(self) -> Coroutine[Any, Any, None]:
        chance = self.chance
        [model] = chance.choices(list(MODEL_WEIGHTS), list(MODEL_WEIGHTS.values()))
        user = chance.choice([*topology.USERS * 3, topology.LIMITED_USER, topology.RESIDENT_USER])
        request = self.new_request(user, chance.choice(topology.SITES), model, tokens=chance.randint(2, 10))
        request.is_stream = chance.random() < 0.7
        request.deadline_seconds = chance.choice([None, None, None, 60, 60, 60, 2])
        request.is_abandoned = request.is_stream and chance.random() < 0.05
        if chance.random() < 0.02:
            request.nature = Nature.INVALID
        headers = self.draw_restriction(request)
        if chance.random() < 0.1:
            headers["Connection"] = "close"
        if chance.random() < 0.1:
            headers["Idempotency-Key"] = request.prompt
        if chance.random() < 0.15:
            return self.send(request, headers, MESSAGES)
        if request.is_stream and chance.random() < 0.6:
            headers["Mesh-Resume"] = "continue"
        return self.send(request, headers)

    def draw_restriction(self, request: Request) -> dict[str, str]:
        """Narrows where the request may run, and returns the headers that say so."""
        headers = {}
        allowed = set(topology.RESIDENCY if request.user == topology.RESIDENT_USER else topology.SITES)
        if request.model == "shared" and self.chance.random() < 0.15:
            headers["Mesh-Data-Class"] = topology.LABEL
            allowed &= {topology.LABEL_SITE}
        if request.model == "shared" and self.chance.random() < 0.15:
            sites = self.chance.sample(request.allowed_sites, 2)
            headers["Mesh-Site"] = ", ".join(sites)
            allowed &= set(sites)
        request.allowed_sites = [site for site in request.allowed_sites if site in allowed]
        return headers

    async def send_fatal(self, model: str, chance: random.Random) -> None:
        """Sends a request that ends its server, and sends it again as an SDK would."""
        original = self.new_request(topology.USERS[0], chance.choice(topology.SITES), model, tokens=4)
        original.nature = Nature.FATAL
        original.is_stream = chance.random() < 0.5
        original.deadline_seconds = 60
        for attempt in range(1 + SDK_RETRIES):
            request = dataclasses.replace(original, words=[])
            await self.send(request, {"Mesh-Resume": "continue"} if request.is_stream else {})
            if 0 < request.status < 500:
                return
            await asyncio.sleep(2 ** attempt)

    async def send(self, request: Request, headers: dict[str, str], path: str = CHAT) -> None:
        request.began = self.recorder.now()
        self.recorder.history.requests.append(request)
        body = {**chat_body(request.model, request.prompt, request.nature, request.tokens), "stream": request.is_stream}
        headers = {**headers, **authorization(request.user)}
        if request.deadline_seconds:
            headers["Mesh-Deadline"] = str(request.deadline_seconds)
        client = self.nodes[request.entry].client
        try:
            # A client that gave up by itself would hide that a node hangs.
            async with client.stream("POST", path, json=body, headers=headers, timeout=None) as response:
                await self.read(request, response)
        except httpx.TransportError as error:
            request.connection_error = f"{type(error).__name__} {error}".strip()
        request.ended = self.recorder.now()

    async def read(self, request: Request, response: httpx.Response) -> None:
        request.status = response.status_code
        if not response.headers.get("Content-Type", "").startswith("text/event-stream"):
            read_message(request, (await response.aread()).decode(errors="replace"), is_whole_body=True)
            return
        async for line in response.aiter_lines():
            if line.startswith("data:"):
                read_message(request, line.removeprefix("data:").strip(), is_whole_body=False)
            if request.is_abandoned and request.words:
                return
