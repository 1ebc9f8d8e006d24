"""A client that runs batches, and records their results."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import random
from typing import Any

import httpx

from .clients import CHAT, authorization, chat_body, text_of
from .history import Batch, LineResult, Nature, Recorder
from .node import Node
from .topology import BATCH_USER, SITES

POLL_SECONDS = 1
#: After the last fault, a batch that gets no result for this long is taken to be stuck.
STUCK_SECONDS = 120
#: The longest window, since days pass in a storm.
WINDOW = "30d"
FINAL_STATUSES = ("completed", "failed", "expired", "cancelled")
HEADERS = authorization(BATCH_USER)


def read_result(batch: str, line: str, is_error: bool) -> LineResult:
    result = json.loads(line)
    response = result["response"] or {}
    if is_error:
        error = result["error"] or response["body"]
        return LineResult(batch, result["custom_id"], error=f"{response.get('status_code', '')} {json.dumps(error)}")
    return LineResult(batch, result["custom_id"], text_of(response["body"]).split())


class Batches:
    def __init__(self, recorder: Recorder, nodes: dict[str, Node], seed: int, calm_at: float) -> None:
        """`calm_at` is when the last fault ends."""
        self.recorder, self.nodes, self.seed, self.calm_at = recorder, nodes, seed, calm_at
        self.numbers = itertools.count(1)

    async def keep_running(self, model: str, lines: int, tokens: int) -> None:
        """Runs one batch after another, each at another node."""
        chance = random.Random(f"batches of {model} {self.seed}")
        while self.recorder.now() < self.calm_at:
            natures = chance.choices([Nature.PLAIN, Nature.INVALID], [99, 1], k=lines)
            await self.run(chance.choice(SITES), model, natures, tokens)
            await asyncio.sleep(POLL_SECONDS)

    async def run(self, entry: str, model: str, natures: list[Nature], tokens: int) -> None:
        name = f"b{next(self.numbers)}"
        lines = {f"{name}-{number}": nature for number, nature in enumerate(natures, 1)}
        batch = Batch(name, entry, model, tokens, lines, self.recorder.now())
        try:
            path = await self.submit(batch)
        except httpx.HTTPError:
            # Nothing is promised for a batch that was not accepted.
            return
        self.recorder.history.batches.append(batch)
        progress, progressed_at = None, self.recorder.now()
        while self.recorder.now() < max(progressed_at, self.calm_at) + STUCK_SECONDS:
            await asyncio.sleep(POLL_SECONDS)
            with contextlib.suppress(httpx.HTTPError):
                state = (await self.get(batch, path)).json()
                batch.status = state["status"]
                batch.waiting = (state.get("mesh", {}).get("waiting") or {}).get("message", "")
                if batch.status in FINAL_STATUSES:
                    self.recorder.history.results += await self.fetch_results(batch, state)
                    batch.ended = self.recorder.now()
                    await self.delete_files(batch, state)
                    return
                if state["request_counts"] != progress:
                    progress, progressed_at = state["request_counts"], self.recorder.now()

    async def submit(self, batch: Batch) -> str:
        """Returns the batch's path."""
        client = self.nodes[batch.entry].client
        content = "\n".join(json.dumps({"custom_id": prompt, "method": "POST", "url": CHAT,
                                        "body": chat_body(batch.model, prompt, nature, batch.tokens)})
                            for prompt, nature in batch.lines.items())
        file = await client.post("/v1/files", headers=HEADERS, data={"purpose": "batch"},
                                 files={"file": ("lines.jsonl", content.encode())})
        created = await client.post("/v1/batches", headers=HEADERS, json={
            "input_file_id": file.raise_for_status().json()["id"], "endpoint": CHAT, "completion_window": WINDOW})
        return f"/v1/batches/{created.raise_for_status().json()['id']}"

    async def get(self, batch: Batch, path: str) -> httpx.Response:
        return (await self.nodes[batch.entry].client.get(path, headers=HEADERS)).raise_for_status()

    async def fetch_results(self, batch: Batch, state: dict[str, Any]) -> list[LineResult]:
        results = []
        for field in ("output_file_id", "error_file_id"):
            if state.get(field):
                content = (await self.get(batch, f"/v1/files/{state[field]}/content")).text
                results += [read_result(batch.id, line, field == "error_file_id") for line in content.splitlines()]
        return results

    async def delete_files(self, batch: Batch, state: dict[str, Any]) -> None:
        """The disks are small."""
        for file in filter(None, map(state.get, ("input_file_id", "output_file_id", "error_file_id"))):
            with contextlib.suppress(httpx.HTTPError):
                await self.nodes[batch.entry].client.delete(f"/v1/files/{file}", headers=HEADERS)
