"""A client that sends labelled data by every way that stores it or passes it on, and asks for it at other sites."""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
from collections.abc import Collection
from typing import Any

import httpx

from .batches import FINAL_STATUSES, POLL_SECONDS, WINDOW
from .clients import CHAT, authorization, chat_body
from .history import Call, Data, Nature, Place, Recorder
from .inference import prompt_text
from .labels import MARK_DIGITS, describe_data, marks_in
from .node import Node
from .topology import DATA_MARK, DATA_TOKENS, DATA_USER, GROUP, LABEL, ON_SITE_LABEL, PAID_MODEL, SITES

MEAN_GAP_SECONDS = 1.5
#: New sequences are left out beyond this.
MAX_SEQUENCES = 6
ROWS = 2
#: Work that has not ended after this long is cancelled.
PATIENCE_SECONDS = 15
#: The labels of the call that stores data, and of the calls that derive work from it.
LABEL_PAIRS = [([ON_SITE_LABEL], []), ([ON_SITE_LABEL], [LABEL]), ([LABEL], [ON_SITE_LABEL]), ([LABEL], []),
               ([], [ON_SITE_LABEL])]
FILES, BATCHES, RESPONSES = "/v1/files", "/v1/batches", "/v1/responses"
COLLECTIONS = {"file": FILES, "batch": BATCHES, "response": RESPONSES}

Reply = dict[str, Any]


class LabelledWork:
    def __init__(self, recorder: Recorder, nodes: dict[str, Node], seed: int) -> None:
        self.recorder, self.nodes = recorder, nodes
        self.chance = random.Random(f"labelled work {seed}")
        self.tasks: list[asyncio.Task[None]] = []

    async def keep_sending(self, until: float) -> None:
        while self.recorder.now() < until:
            sequence = Sequence(self.recorder, self.nodes, random.Random(self.chance.getrandbits(64)))
            self.tasks = [task for task in self.tasks if not task.done() or task.exception()]
            if len(self.tasks) < MAX_SEQUENCES:
                self.tasks.append(asyncio.create_task(sequence.run()))
            await asyncio.sleep(min(self.chance.expovariate(1 / MEAN_GAP_SECONDS), until - self.recorder.now()))


class Sequence:
    """Calls that build on each other. Any may fail: the checker asks only where their data was seen."""

    def __init__(self, recorder: Recorder, nodes: dict[str, Node], chance: random.Random) -> None:
        self.recorder, self.nodes, self.chance = recorder, nodes, chance
        #: The site at which it begins, and another one, at which it tries to use the same data.
        self.home, self.away = chance.sample(list(nodes), 2)
        self.first_labels, self.later_labels = chance.choice(LABEL_PAIRS)
        self.model = chance.choice(["shared", GROUP])
        #: The paths of all that it has stored, each with its data.
        self.stored: dict[str, Data] = {}

    async def run(self) -> None:
        weights = {self.run_table: 3, self.run_response: 2, self.ask_group: 2, self.run_batch: 1,
                   self.use_paid_service: 2}
        [way] = self.chance.choices(list(weights), list(weights.values()))
        await way()
        for path, data in self.stored.items():
            await self.call(data, data.entry, "DELETE", path)

    # Ways

    async def ask_group(self) -> None:
        sites = self.draw_sites()
        data = self.new_data("a request to a group", self.home, self.first_labels, sites)
        body = {**chat_body(GROUP, data.mark, Nature.PLAIN, DATA_TOKENS), "stream": True}
        headers = {**terms(self.first_labels, sites), "Mesh-Resume": "continue", "Mesh-Deadline": str(PATIENCE_SECONDS)}
        await self.call(data, self.home, "POST", CHAT, headers, json=body)

    async def use_paid_service(self) -> None:
        """Its errors reach clients in each API, and are stored with the work that outlasts a request."""
        self.model = PAID_MODEL
        self.first_labels = self.later_labels = []
        data = self.new_data("a request to a paid service", self.home, [])
        body = chat_body(PAID_MODEL, data.mark, Nature.PLAIN, DATA_TOKENS)
        for route in (CHAT, "/v1/messages"):
            await self.call(data, self.home, "POST", route, {"Mesh-Deadline": str(PATIENCE_SECONDS)}, json=body)
        await self.chance.choice([self.run_table, self.run_response, self.run_batch])()

    async def run_response(self) -> None:
        data = self.new_data("a background response", self.home, self.first_labels)
        if response := await self.respond(data, self.first_labels):
            for entry in (self.away, self.home):
                continuation = self.new_data("a continuation", entry, self.later_labels, source=data)
                await self.respond(continuation, self.later_labels, previous_response_id=response["id"])

    async def respond(self, data: Data, labels: list[str], **fields: str) -> Reply | None:
        body = {"model": self.model, "input": prompt_text(data.mark, Nature.PLAIN), "max_output_tokens": DATA_TOKENS,
                "background": True, **fields}
        path = await self.store(data, RESPONSES, terms(labels), json=body)
        if not path:
            return None
        await self.read_elsewhere(data, path)
        response = await self.await_end(data, path)
        await self.read_elsewhere(data, path, f"{path}/input_items")
        return response

    async def run_batch(self) -> None:
        data = self.new_data("a batch's file", self.home, self.first_labels)
        lines = [json.dumps({"custom_id": prompt, "method": "POST", "url": CHAT,
                             "body": chat_body(self.model, prompt, Nature.PLAIN, DATA_TOKENS)})
                 for prompt in row_prompts(data)]
        request = await self.upload(data, "batch", lines)
        if not request:
            return
        # Only the upload had a label.
        for entry in (self.away, self.home):
            batch = self.new_data("a batch", entry, [], source=data)
            if path := await self.store(batch, BATCHES, {}, json={**request, "metadata": {"mark": batch.mark}}):
                if output := (await self.await_end(batch, path) or {}).get("output_file_id"):
                    await self.read_elsewhere(batch, f"{FILES}/{output}/content")

    async def run_table(self) -> None:
        labels = self.first_labels
        upload_labels, table_labels = self.chance.choice([(labels, []), ([], labels), (labels, labels)])
        rows = self.new_data("a table's file", self.home, upload_labels)
        request = await self.upload(rows, "user_data",
                                    ["text", *(prompt_text(prompt, Nature.PLAIN) for prompt in row_prompts(rows))])
        if not request:
            return
        await self.call(rows, self.away, "POST", "/v1/tables/preview", json={"input_file_id": request["input_file_id"]})
        sites = self.draw_sites()
        table = self.new_data("a table", self.chance.choice([self.home] * 3 + [self.away]), table_labels, sites, rows)
        request["table"] = {"model": self.model, "prompt": f"{{text}} {table.mark}",
                            "parameters": {"max_tokens": DATA_TOKENS}}
        if path := await self.finish_table(table, BATCHES, terms(table_labels, sites), request):
            # Every answer is cut at its limit, so every row has failed.
            for entry in (self.away, self.home):
                await self.retry(table, path, entry)

    async def retry(self, table: Data, path: str, entry: str) -> None:
        """The rows may have been at other sites before, so a retry's requests get a mark of their own."""
        sites = self.draw_sites()
        data = self.new_data("a retry", entry, self.later_labels, sites, table)
        body = {"model": self.chance.choice(["shared", GROUP]), "parameters": {"stop": [data.mark]}}
        await self.finish_table(data, f"{path}/retry", terms(self.later_labels, sites), body)

    async def finish_table(self, data: Data, route: str, headers: dict[str, str], body: Reply) -> str | None:
        """Returns the path of its batch, if it was accepted."""
        if path := await self.store(data, route, headers, json=body):
            await self.await_end(data, path)
            await self.read_elsewhere(data, f"{path}/table")
        return path

    async def upload(self, data: Data, purpose: str, lines: list[str]) -> Reply | None:
        """Returns a request for a batch of that file."""
        path = await self.store(data, FILES, terms(data.labels), data={"purpose": purpose},
                                files={"file": ("upload", "\n".join(lines).encode())})
        if not path:
            return None
        await self.read_elsewhere(data, f"{path}/content")
        return {"input_file_id": path.rpartition("/")[2], "endpoint": CHAT, "completion_window": WINDOW}

    # Calls

    def draw_sites(self) -> Collection[str]:
        return self.chance.sample(SITES, 2) if self.chance.random() < 0.3 else SITES

    def new_data(self, way: str, entry: str, labels: list[str], sites: Collection[str] = SITES,
                 source: Data | None = None) -> Data:
        mark = f"{DATA_MARK}-{self.chance.getrandbits(4 * MARK_DIGITS):0{MARK_DIGITS}x}"
        data = describe_data(mark, way, entry, labels, sites, source)
        data.began = self.recorder.now()
        self.recorder.history.data.append(data)
        return data

    async def store(self, data: Data, route: str, headers: dict[str, str], /, **content: Any) -> str | None:
        """Returns the path of what the node has stored."""
        reply = await self.call(data, data.entry, "POST", route, headers, **content)
        if not reply:
            return None
        data.is_stored = True
        path = f"{COLLECTIONS[reply['object']]}/{reply['id']}"
        self.stored[path] = data
        return path

    async def await_end(self, data: Data, path: str) -> Reply | None:
        """Returns None if it had to cancel the work."""
        limit = self.recorder.now() + PATIENCE_SECONDS
        while self.recorder.now() < limit:
            await asyncio.sleep(POLL_SECONDS)
            reply = await self.call(data, data.entry, "GET", path)
            if reply and reply["status"] in (*FINAL_STATUSES, "incomplete"):
                return reply
        await self.call(data, data.entry, "POST", f"{path}/cancel")
        await asyncio.sleep(POLL_SECONDS)
        return None

    async def read_elsewhere(self, data: Data, *paths: str) -> None:
        for path in paths:
            site = self.chance.choice([site for site in SITES if site != data.entry])
            await self.call(data, site, "GET", path)

    async def call(self, data: Data, site: str, method: str, path: str, headers: dict[str, str] | None = None, /,
                   **content: Any) -> Reply | None:
        """Records the call, and the marks in its response. Returns the response if it is a success in JSON."""
        call = Call(data.mark, site, f"{method} {path}", self.recorder.now())
        self.recorder.history.calls.append(call)
        headers = {**authorization(DATA_USER), **(headers or {})}
        body = b""
        with contextlib.suppress(httpx.TransportError):
            async with self.nodes[site].client.stream(method, path, headers=headers, **content) as response:
                call.status = response.status_code
                async for chunk in response.aiter_bytes():
                    body += chunk
        self.recorder.record_sightings(marks_in(body), Place.RESPONSE, site, call.request)
        try:
            reply: Reply = json.loads(body)
        except ValueError:
            return None
        if call.status == 200:
            return reply
        call.error_code = reply.get("error", {}).get("code") or ""
        return None


def terms(labels: list[str], sites: Collection[str] = SITES) -> dict[str, str]:
    headers = {"Mesh-Data-Class": ", ".join(labels)} if labels else {}
    if sites != SITES:
        headers["Mesh-Site"] = ", ".join(sites)
    return headers


def row_prompts(data: Data) -> list[str]:
    return [f"{data.mark}-{number}" for number in range(1, ROWS + 1)]
